//! Reads the headers of ELF and Mach-O files, so that a binary is never shipped under another platform's name.
//! It also finds the version of glibc that a binary needs.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::macos;
use crate::release::GLIBC_MINOR;

/// The load commands of a Mach-O file end within this many bytes.
const HEADER_BYTES_MAX: u64 = 64 * 1024;
const ELF_64: &[u8] = b"\x7fELF\x02\x01";
/// The position of `e_machine` in the header.
const ELF_MACHINE_FIELD: std::ops::Range<usize> = 18..20;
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

/// Checks that a program for Linux starts with the glibc that the manual promises.
pub fn check_glibc(path: &Path) -> Result<(), String> {
    let shown = path.display();
    let binary = std::fs::read(path).map_err(|error| format!("{shown}: {error}"))?;
    match glibc_minor(&binary) {
        Some(minor) if minor <= GLIBC_MINOR => Ok(()),
        Some(minor) => Err(format!(
            "{shown} needs glibc 2.{minor}, but a release must run with 2.{GLIBC_MINOR}; --any-glibc accepts it"
        )),
        None => Err(format!("{shown} is not linked against glibc")),
    }
}

/// The newest symbol version in the string tables.
fn glibc_minor(binary: &[u8]) -> Option<u32> {
    let minor = |string: &[u8]| {
        let version = str::from_utf8(string.strip_prefix(b"GLIBC_2.")?).ok()?;
        version.split('.').next()?.parse().ok()
    };
    binary.split(|byte| *byte == 0).filter_map(minor).max()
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
    let machine = header
        .get(ELF_MACHINE_FIELD)
        .filter(|_| header.starts_with(ELF_64))?;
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
        let em_aarch64 = 183u16;
        elf[ELF_MACHINE_FIELD].copy_from_slice(&em_aarch64.to_le_bytes());
        assert_eq!(check_header(&elf, "linux/arm64"), Ok(()));
        assert!(check_header(&elf, "linux/amd64").is_err());
        assert!(check_header(&elf, macos::PLATFORM).is_err());
        assert!(check_header(b"#!/bin/sh\n", "linux/amd64").is_err());
    }

    #[test]
    fn the_newest_glibc_symbol_decides() {
        let strings = b"\0GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.9\0GLIBC_PRIVATE\0";
        assert_eq!(glibc_minor(strings), Some(34));
        assert_eq!(glibc_minor(b"\0libc.so.6\0"), None);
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
