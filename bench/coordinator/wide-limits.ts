import { type ConnectionLimits, connectionLimits } from '../../src/exchange/net/limits.ts';

const ALL = { burst: 1e6, perS: 1e6 };

/** Relaxed connection limits, for benchmarks whose islands all connect at once from one machine. */
export const wideLimits = (): ConnectionLimits => ({
  ...connectionLimits(),
  ...{ connections: ALL, quiet: ALL, quietInAll: ALL, pressed: ALL },
  ...{ strangers: 5_000, strangersPerAddress: 5_000 },
});
