//! Subnet numbers for tests that run concurrently, in one process or in several.

use std::fs::{self, File};

use crate::tools::cache_root;

/// One octet of an IPv4 address that no other test on this machine has, until it is dropped.
#[derive(Debug)]
pub struct Subnet {
    pub number: u8,
    _lock: File,
}

impl Subnet {
    pub fn reserve() -> anyhow::Result<Self> {
        let locks = cache_root()?.join("subnets");
        fs::create_dir_all(&locks)?;
        // A killed test leaves its links behind, so each process starts at another number.
        let mut numbers: Vec<u8> = (20..220).collect();
        let first = std::process::id() as usize % numbers.len();
        numbers.rotate_left(first);
        for number in numbers {
            let lock = File::create(locks.join(number.to_string()))?;
            if lock.try_lock().is_ok() {
                return Ok(Self { number, _lock: lock });
            }
        }
        anyhow::bail!("other tests hold all subnets in {}", locks.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_number_is_not_given_out_again() {
        let held = Subnet::reserve().unwrap();
        assert_ne!(Subnet::reserve().unwrap().number, held.number);
    }
}
