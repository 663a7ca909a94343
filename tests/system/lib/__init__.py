"""The modules that the system tests and the benchmarks share."""
