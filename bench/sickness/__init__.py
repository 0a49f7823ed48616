"""The parts of `bench/sick`."""
