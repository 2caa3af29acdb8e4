//! Backups, and the ways back from damage or loss: check, repair, restore and rebuild.

pub mod backup;
pub mod fsck;
pub mod rebuild;
pub mod repair;
pub mod restore;
