import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { findSeaweedFs } from '../../scripts/install/seaweedfs.mjs';
import { s3Options } from '../../src/coordinator/store/s3-blobs.ts';
import { S3Client } from '../../src/coordinator/store/s3-client.ts';
import { freePort } from './ports.ts';

/** A private SeaweedFS server with one bucket, `runs`, in a temporary folder. It listens only on loopback. */
export interface S3Server {
  readonly port: number;
  /** Environment variables that point a process at this server. */
  readonly environment: Readonly<Record<string, string>>;
  stop(): Promise<void>;
}

export const HAS_S3 = findSeaweedFs() !== undefined;

const KEYS = { AWS_ACCESS_KEY_ID: 'heliotrope', AWS_SECRET_ACCESS_KEY: 'only-for-tests' };
/** SeaweedFS creates any bucket to which an administrator writes, unlike S3. */
export const ADMIN_KEYS = { ...KEYS, AWS_ACCESS_KEY_ID: 'administrator' };
const PARTS = ['master', 'volume', 'filer', 's3'];
const START_MS = 60_000;

const identityOf = (keys: typeof KEYS, actions: readonly string[]): object => ({
  name: keys.AWS_ACCESS_KEY_ID,
  credentials: [{ accessKey: keys.AWS_ACCESS_KEY_ID, secretKey: keys.AWS_SECRET_ACCESS_KEY }],
  actions,
});

/** Takes about 17 s, nearly all of it idle. */
export async function startS3(): Promise<S3Server> {
  const program = findSeaweedFs();
  if (program === undefined) throw new Error('SeaweedFS is missing. `node scripts/install/seaweedfs.mjs` installs it.');
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-s3-'));
  const identities = [identityOf(ADMIN_KEYS, ['Admin']), identityOf(KEYS, ['Read', 'Write', 'List'])];
  writeFileSync(path.join(folder, 's3.json'), JSON.stringify({ identities }));
  const names = PARTS.flatMap((part) => [`${part}.port`, `${part}.port.grpc`]);
  const ports = new Set<number>();
  while (ports.size < names.length) ports.add(await freePort());
  const portOptions = Object.fromEntries(names.map((name, i) => [name, [...ports][i]!]));
  const options = {
    ...portOptions,
    dir: folder,
    ip: '127.0.0.1',
    'ip.bind': '127.0.0.1',
    'master.telemetry': false,
    // A single master needs no election.
    'master.peers': 'none',
    'master.volumeSizeLimitMB': 4096,
    'volume.max': 1000,
    'volume.minFreeSpace': '100MiB',
    'filer.maxMB': 32,
    'filer.localSocket': path.join(folder, 'filer.sock'),
    s3: true,
    's3.config': path.join(folder, 's3.json'),
    's3.localSocket': path.join(folder, 's3.sock'),
    's3.port.iceberg': 0,
  };
  const server = spawn(program, ['server', ...Object.entries(options).map(([name, value]) => `-${name}=${value}`)], {
    cwd: folder,
    // The user's AWS keys and SeaweedFS settings must not reach it.
    env: { HOME: folder, TMPDIR: folder },
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  let log = '';
  server.stderr.on('data', (chunk) => {
    log = `${log}${chunk}`.slice(-2_000);
  });
  const kill = (): void => void server.kill('SIGKILL');
  process.once('exit', kill);
  const ended = new Promise((resolve) => server.once('close', resolve));
  const stop = async (): Promise<void> => {
    process.off('exit', kill);
    kill();
    await ended;
    rmSync(folder, { recursive: true, force: true });
    // No option moves these sockets.
    for (const part of PARTS)
      rmSync(`/tmp/seaweedfs-${part}-grpc-${portOptions[`${part}.port.grpc`]}.sock`, { force: true });
  };
  const port = portOptions['s3.port']!;
  const environment = { ...KEYS, AWS_ENDPOINT_URL: `http://127.0.0.1:${port}` };
  const bucket = new S3Client(s3Options('s3://runs', { ...environment, ...ADMIN_KEYS }), {
    forMs: 0,
    answerMs: START_MS,
  });
  for (const untilMs = performance.now() + START_MS; ; await sleep(100)) {
    try {
      await bucket.request({ method: 'PUT', at: '', accepts: [409] });
      // A new master stores one object, and then stalls writes for the first 15 s of its life.
      for (let i = 0; i < 2; i++) await bucket.request({ method: 'PUT', at: '/ready', body: new Uint8Array(4_096) });
      await bucket.request({ method: 'DELETE', at: '/ready' });
      return { port, environment, stop };
    } catch (cause) {
      if (server.exitCode === null && performance.now() < untilMs) continue;
      await stop();
      throw new Error(`SeaweedFS did not start: ${log}`, { cause });
    }
  }
}
