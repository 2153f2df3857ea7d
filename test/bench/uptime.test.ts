import { expect, it } from 'vitest';
import { uptimeMs } from '../../bench/chaos/uptime.ts';

const phase = (atMs, name) => ({ atMs, record: { kind: 'phase', phase: name } });
const island = (atMs, status) => ({ atMs, record: { kind: 'island', island: 'attic', status } });

it.each([
  ['stays', [island(10, 'training')], 100],
  ['fails', [island(10, 'training'), island(160, 'gone')], 60],
  ['fails before the start', [island(10, 'training'), island(50, 'gone')], 0],
  ['leaves after the last merge', [island(10, 'training'), island(230, 'gone')], 100],
  ['returns', [island(10, 'training'), island(120, 'gone'), island(140, 'joining'), island(150, 'training')], 70],
])('counts uptime only while the run trains, for an island that %s', (_, changes, expectedMs) => {
  const records = [phase(100, 'training'), phase(200, 'concluding'), ...changes].toSorted((a, b) => a.atMs - b.atMs);
  expect(uptimeMs(records)).toBe(expectedMs);
});
