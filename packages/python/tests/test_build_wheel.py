import struct
import unittest

from build_wheel import LC_BUILD_VERSION, platform_tag


def mach_o(major, minor):
    header = struct.pack("<8I", 0, 0, 0, 0, 2, 0, 0, 0)
    return header + struct.pack("<2I", 0x19, 8) + struct.pack("<4I", LC_BUILD_VERSION, 16, 1, major << 16 | minor << 8)


class PlatformTag(unittest.TestCase):
    def test_the_newest_glibc_symbol_decides(self):
        binary = b"\0GLIBC_2.2.5\0GLIBC_2.34\0GLIBC_2.9\0"
        self.assertEqual(platform_tag("linux/amd64", binary), "manylinux_2_34_x86_64")
        self.assertEqual(platform_tag("linux/arm64", b"\0GLIBC_2.4\0"), "manylinux_2_17_aarch64")
        self.assertRaises(SystemExit, platform_tag, "linux/amd64", b"")

    def test_a_minor_version_of_macos_is_rounded_up(self):
        self.assertEqual(platform_tag("darwin/arm64", mach_o(11, 0)), "macosx_11_0_arm64")
        self.assertEqual(platform_tag("darwin/arm64", mach_o(11, 7)), "macosx_12_0_arm64")
