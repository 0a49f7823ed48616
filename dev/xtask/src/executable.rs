//! Reads the headers of ELF and Mach-O files, so that a binary is never shipped under another platform's name.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::macos;

/// The load commands of a Mach-O file end within this many bytes.
const HEADER_BYTES_MAX: u64 = 64 * 1024;
const ELF_64: &[u8] = b"\x7fELF\x02\x01";
const ELF_MACHINES: [(&str, [u8; 2]); 2] = [("linux/amd64", [62, 0]), ("linux/arm64", [183, 0])];
/// `MH_MAGIC_64` and `CPU_TYPE_ARM64`.
const MACH_O_ARM64: &[u8] = b"\xcf\xfa\xed\xfe\x0c\0\0\x01";
const MACH_O_HEADER_BYTES: usize = 32;
const LC_CODE_SIGNATURE: usize = 0x1d;

/// Checks that a file is a program for `platform`, such as `linux/amd64`.
pub fn check(path: &Path, platform: &str) -> Result<(), String> {
    let mut header = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(HEADER_BYTES_MAX).read_to_end(&mut header));
    read.map_err(|error| format!("{}: {error}", path.display()))?;
    check_header(&header, platform).map_err(|reason| format!("{} {reason}", path.display()))
}

fn check_header(header: &[u8], platform: &str) -> Result<(), String> {
    if platform_of(header) != Some(platform) {
        return Err(format!("is not a program for {platform}"));
    }
    if platform == macos::PLATFORM && is_signed(header) != Some(true) {
        return Err("has no code signature, so macOS would not run it".into());
    }
    Ok(())
}

fn platform_of(header: &[u8]) -> Option<&'static str> {
    if header.starts_with(MACH_O_ARM64) {
        return Some(macos::PLATFORM);
    }
    let machine = header.get(18..20).filter(|_| header.starts_with(ELF_64))?;
    let found = ELF_MACHINES.iter().find(|(_, known)| known == machine);
    found.map(|(platform, _)| *platform)
}

/// Returns `None` if the load commands are truncated.
fn is_signed(header: &[u8]) -> Option<bool> {
    let word = |at: usize| Some(u32::from_le_bytes(*header.get(at..)?.first_chunk()?) as usize);
    let mut at = MACH_O_HEADER_BYTES;
    for _ in 0..word(16)? {
        if word(at)? == LC_CODE_SIGNATURE {
            return Some(true);
        }
        at += word(at + 4).filter(|size| *size >= 8)?;
    }
    Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_belongs_to_one_platform() {
        let mut elf = [ELF_64, &[0; 14]].concat();
        elf[18] = 183;
        assert_eq!(check_header(&elf, "linux/arm64"), Ok(()));
        assert!(check_header(&elf, "linux/amd64").is_err());
        assert!(check_header(&elf, macos::PLATFORM).is_err());
        assert!(check_header(b"#!/bin/sh\n", "linux/amd64").is_err());
    }

    #[test]
    fn a_mach_o_file_must_be_signed() {
        let check = |words: &[u32]| {
            let words: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
            check_header(&[MACH_O_ARM64, &words].concat(), macos::PLATFORM)
        };
        assert_eq!(check(&[0, 2, 2, 20, 0, 0, 0x19, 12, 0, 0x1d, 8]), Ok(()));
        assert!(check(&[0, 2, 1, 12, 0, 0, 0x19, 12, 0]).is_err());
        assert!(check(&[0, 2, u32::MAX, 12, 0, 0, 0x19, 0]).is_err());
    }
}
