import { mkdtempSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';

interface S3Rver {
  run(): Promise<{ readonly port: number }>;
  close(): Promise<void>;
}
const Rver = createRequire(import.meta.url)('@20minutes/s3rver') as new (options: object) => S3Rver;

/** An S3-compatible blob store with one bucket, `runs`, in a temporary folder. */
export interface S3Server {
  /** Environment variables that point a process at this server. */
  readonly environment: Readonly<Record<string, string>>;
  stop(): Promise<void>;
}

export async function startS3(): Promise<S3Server> {
  const directory = mkdtempSync(path.join(tmpdir(), 'heliotrope-s3-'));
  const configureBuckets = [{ name: 'runs' }];
  const server = new Rver({ port: 0, address: '127.0.0.1', silent: true, directory, configureBuckets });
  const { port } = await server.run();
  const keys = { AWS_ACCESS_KEY_ID: 'S3RVER', AWS_SECRET_ACCESS_KEY: 'S3RVER' };
  return {
    environment: { ...keys, AWS_ENDPOINT_URL: `http://127.0.0.1:${port}` },
    async stop() {
      await server.close();
      rmSync(directory, { recursive: true, force: true });
    },
  };
}
