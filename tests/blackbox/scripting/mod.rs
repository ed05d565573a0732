//! EVAL, SCRIPT, FUNCTION and FCALL.

mod amounts;
mod busy;
mod cache;
mod effects;
mod eval;
mod functions;
mod isolation;
mod limits;
mod places;
