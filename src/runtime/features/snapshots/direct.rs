//! Writes a file past the page cache (`O_DIRECT`), which takes a fraction of the CPU time for each byte.
//!
//! Direct writes need aligned memory, offsets and lengths. So the bytes gather in whole blocks, and the rest goes through the page
//! cache. If the file system refuses direct writes, all bytes do.

use std::fs::File;
use std::io::{self, ErrorKind, Write};

use memmap2::MmapMut;
use nix::fcntl::{FcntlArg, OFlag, fcntl};

/// The length of each direct write, and a multiple of every alignment. The thread waits for each one, so short ones are slow.
const BLOCK_BYTES: usize = 1 << 20;

/// Gathers the bytes of one file.
pub struct DirectWriter {
    /// A mapping begins at a page, and is resident only as far as it is used.
    block: MmapMut,
    filled_bytes: usize,
}

impl DirectWriter {
    /// Switches an empty file to direct writes. `None` if its file system refuses that, or there is no memory.
    pub fn begin(file: &File) -> Option<DirectWriter> {
        let block = MmapMut::map_anon(BLOCK_BYTES).ok()?;
        set_direct(file, true).ok()?;
        Some(DirectWriter { block, filled_bytes: 0 })
    }

    /// Appends bytes. The last ones reach the file only with a later call.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn write_all(&mut self, file: &mut File, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let taken;
            (taken, bytes) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.filled_bytes));
            self.block[self.filled_bytes..][..taken.len()].copy_from_slice(taken);
            self.filled_bytes += taken.len();
            if self.filled_bytes == BLOCK_BYTES {
                self.filled_bytes = 0;
                write_block(file, &self.block)?;
            }
        }
        Ok(())
    }

    /// Writes the rest. Afterwards the file can be written and read in the usual way.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn finish(self, file: &mut File) -> io::Result<()> {
        set_direct(file, false)?;
        file.write_all(&self.block[..self.filled_bytes])
    }
}

/// Some file systems refuse only the write itself. After a short write, the offset is no longer aligned. In both cases, the file
/// goes on through the page cache.
fn write_block(file: &mut File, block: &[u8]) -> io::Result<()> {
    let written_bytes = match file.write(block) {
        Ok(count) if count == block.len() => return Ok(()),
        Ok(count) => count,
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Interrupted) => 0,
        Err(error) => return Err(error),
    };
    set_direct(file, false)?;
    file.write_all(&block[written_bytes..])
}

fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    let mut flags = OFlag::from_bits_retain(fcntl(file, FcntlArg::F_GETFL)?);
    flags.set(OFlag::O_DIRECT, is_direct);
    fcntl(file, FcntlArg::F_SETFL(flags))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::FileExt;

    use super::*;

    /// Writes `head` in the usual way, and then so many bytes in uneven pieces. Checks the file.
    fn check(head: &[u8], length: usize) {
        // The folder for temporary files may be in memory, where no alignment matters.
        let path = std::env::current_exe().unwrap().with_extension(format!("direct-{}-{length}", head.len()));
        let mut file = File::options().read(true).write(true).create(true).truncate(true).open(&path).unwrap();
        fs::remove_file(path).unwrap();
        file.write_all(head).unwrap();
        let Some(mut writer) = DirectWriter::begin(&file) else { return println!("SKIPPED direct writes are refused") };
        let bytes: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        bytes.chunks(700_001).for_each(|piece| writer.write_all(&mut file, piece).unwrap());
        writer.finish(&mut file).unwrap();
        let mut found = vec![0; file.metadata().unwrap().len() as usize];
        file.read_exact_at(&mut found, 0).unwrap();
        assert!(found == [head, &bytes].concat(), "{length}");
    }

    #[test]
    fn the_file_has_exactly_its_bytes_and_can_be_read_without_alignment() {
        for length in [0, 1, BLOCK_BYTES, 2 * BLOCK_BYTES + 7] {
            check(b"", length);
        }
    }

    #[test]
    fn a_refused_direct_write_goes_through_the_page_cache() {
        check(b"not aligned", 2 * BLOCK_BYTES + 7);
    }
}
