mod damage;
mod format;
mod metadata_log;
mod power;
mod recovery;
mod replica;
mod snapshot_damage;
