"""The options, markers and fixtures that docs/testing/system-tests.md describes."""
