//! Values that keep their own undo records while a script changes them: streams, and most types of modules.

use super::{Collection, Object};
pub use crate::base::trail::{Ending, Trail};

/// Takes a change of a collection back.
pub type Inverse = Box<dyn FnOnce(&mut Object) + Send>;

/// Makes an [`Inverse`] for one type of collection.
pub fn inverse<T: Collection>(undo: impl FnOnce(&mut T) + Send + 'static) -> Inverse {
    Box::new(|object| undo(T::of_mut(object).expect("the later steps have brought the value back")))
}

/// A value whose large parts have trails.
pub trait Trailed {
    /// Opens the trails, and returns what restores all else after they are rolled back. `None` if they are open already.
    fn open_trails(&mut self) -> Option<Inverse>;

    /// Closes the trails, if they are open.
    fn close_trails(&mut self, ending: Ending);
}
