"""Tests of the wheel's builder. `dev/interop/embedded` tests the installed package."""
