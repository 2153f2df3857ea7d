/**
 * V8 flags for processes that serve many test files or commands. Their heaps are large, so a full garbage collection
 * is slow, and V8 would start one whenever the process idles or has allocated a few buffers. Commands in new processes,
 * the soak and the real suite run with Node's defaults.
 */
export const REUSE_FLAGS: readonly string[] =
  process.env.TEST_REUSE_THREADS === '1'
    ? [
        '--no-memory-reducer',
        '--external-memory-accounted-in-global-limit',
        '--no-flush-bytecode',
        '--min-semi-space-size=16',
      ]
    : [];

// Child processes inherit `execArgv`.
process.execArgv = process.execArgv.filter((flag) => !REUSE_FLAGS.includes(flag));
