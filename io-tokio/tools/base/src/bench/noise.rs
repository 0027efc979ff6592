//! Values that do not compress, neither alone nor together.

use std::sync::LazyLock;

use bytes::Bytes;

use super::spread;

/// Values are cut from so many random bytes: far more than a server compresses at once.
const POOL_BYTES: usize = 8 << 20;

static POOL: LazyLock<Bytes> = LazyLock::new(|| random(POOL_BYTES));

fn random(bytes: usize) -> Bytes {
    (0..).flat_map(|at| spread(at).to_le_bytes()).take(bytes).collect()
}

/// Returns the value of a turn. Those of neighbouring turns have nothing in common.
pub fn noise(turn: u64, bytes: usize) -> Bytes {
    let Some(room) = POOL_BYTES.checked_sub(bytes) else { return random(bytes) };
    let start = (turn.wrapping_mul(bytes as u64) % (room as u64 + 1)) as usize;
    POOL.slice(start..start + bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_differ_and_have_their_size() {
        for bytes in [0, 13, POOL_BYTES, POOL_BYTES + 1] {
            assert_eq!(noise(u64::MAX, bytes).len(), bytes);
        }
        assert_eq!([noise(0, 16), noise(1, 16)].concat(), random(32));
    }
}
