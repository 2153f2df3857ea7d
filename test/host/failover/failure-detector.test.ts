import { describe, expect, it } from 'vitest';
import {
  DISCONNECTED_MS,
  HOST_HEARTBEAT_MS,
  HOST_TIMEOUT_MS,
  HostFailureDetector,
  type HostHeartbeat,
  PartitionDetector,
} from '../../../src/host/failover/failure-detector.ts';

/** Polls once per heartbeat. @returns when the host was first declared down, or undefined if never */
function goneAtMs(
  heardAt: (ms: number) => Omit<HostHeartbeat, 'host'> | 'no answer',
  forMs = 60_000,
): number | undefined {
  const watch = new HostFailureDetector();
  for (let ms = 0; ms <= forMs; ms += HOST_HEARTBEAT_MS) {
    const heard = heardAt(ms);
    if (heard !== 'no answer' && watch.look([{ host: 'b', ...heard }], ms).has('b')) return ms;
  }
  return undefined;
}

describe('a host', () => {
  it('is up while it sends heartbeats, even late ones', () => {
    expect(goneAtMs((ms) => ({ beat: Math.floor(ms / 5_000), isConnected: true }))).toBeUndefined();
  });

  it('is down soon after it is killed and its connection closes', () => {
    const killed = (ms: number) => ({ beat: Math.min(ms, 20_000), isConnected: ms <= 20_000 });
    expect(goneAtMs(killed)).toBe(20_000 + DISCONNECTED_MS);
  });

  it('is down after the longer timeout if it hangs with its connection open', () => {
    expect(goneAtMs((ms) => ({ beat: Math.min(ms, 20_000), isConnected: true }))).toBe(20_000 + HOST_TIMEOUT_MS);
  });

  it('stays up if it reconnects in time', () => {
    const cut = (ms: number) => ({ beat: ms < 9_000 ? 1 : ms, isConnected: ms < 7_000 || ms >= 9_000 });
    expect(goneAtMs(cut)).toBeUndefined();
  });

  it('is not declared down after a database outage', () => {
    // The database is down for 30 seconds, and every host reconnects within two.
    const away = (ms: number) =>
      ms > 10_000 && ms < 40_000
        ? ('no answer' as const)
        : { beat: ms <= 10_000 ? ms : ms < 42_000 ? 10_000 : ms, isConnected: ms <= 10_000 || ms >= 42_000 };
    expect(goneAtMs(away)).toBeUndefined();
  });
});

describe('a host that cannot reach the database', () => {
  /** @returns when the host detects a partition, polling its peers once per heartbeat */
  const aloneAtMs = (answersOthers: (ms: number) => boolean): number | undefined => {
    const watch = new PartitionDetector();
    for (let ms = HOST_TIMEOUT_MS; ms <= 60_000; ms += HOST_HEARTBEAT_MS)
      if (watch.look(answersOthers(ms), ms)) return ms;
    return undefined;
  };

  it('detects a partition if its peers stay ready', () => {
    expect(aloneAtMs(() => true)).toBeLessThan(2 * HOST_TIMEOUT_MS);
  });

  it('detects none if its peers only notice the outage later or reconnect sooner', () => {
    expect(aloneAtMs((ms) => ms < HOST_TIMEOUT_MS + 2_000 || (ms > 40_000 && ms < 44_000))).toBeUndefined();
  });
});
