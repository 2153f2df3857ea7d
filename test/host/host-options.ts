import path from 'node:path';
import type { RunHost } from '../../src/host/host.ts';

type HostOptions = Parameters<typeof RunHost.open>[0];

/** Options for a test host: loopback only, on a free port, with short timeouts. */
export const hostOptions = (runs: string, change: Partial<HostOptions> = {}): HostOptions => ({
  runs,
  folder: path.join(runs, '.host'),
  home: path.join(runs, 'no-home'),
  dataRoots: [],
  isLasting: true,
  host: '127.0.0.1',
  port: 0,
  announced: [],
  origins: [],
  tls: {},
  gatherS: 60,
  leaseS: 15,
  storePatienceS: 1,
  store: undefined,
  blobs: undefined,
  lan: false,
  emit: () => {},
  ...change,
});
