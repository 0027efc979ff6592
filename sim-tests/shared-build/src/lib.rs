//! Has no code. Its manifest makes the tests of every package share one build.
