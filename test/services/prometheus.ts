import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { findPrometheus } from '../../scripts/install/prometheus.mjs';
import { freePort, listening } from './ports.ts';

/** A private Prometheus server that scrapes one target once per second. */
export interface Prometheus {
  /** @returns the HTTP API's response to a query */
  ask(query: string): Promise<{ readonly status: string; readonly data?: { readonly result: readonly unknown[] } }>;
  stop(): Promise<void>;
}

export async function prometheus(target: string, token: string, rules: readonly string[]): Promise<Prometheus> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-prometheus-'));
  const port = await freePort();
  const config = {
    global: { scrape_interval: '1s', evaluation_interval: '1s' },
    rule_files: rules,
    scrape_configs: [
      { job_name: 'heliotrope', authorization: { credentials: token }, static_configs: [{ targets: [target] }] },
    ],
  };
  // JSON is valid YAML.
  writeFileSync(path.join(folder, 'prometheus.yml'), JSON.stringify(config));
  const server = spawn(
    findPrometheus()!,
    [
      `--config.file=${folder}/prometheus.yml`,
      `--storage.tsdb.path=${folder}/data`,
      `--web.listen-address=127.0.0.1:${port}`,
    ],
    { stdio: 'ignore' },
  );
  const ended = new Promise((resolve) => server.once('exit', resolve));
  const stop = async (): Promise<void> => {
    server.kill('SIGKILL');
    await ended;
    rmSync(folder, { recursive: true, force: true });
  };
  await listening(port, 30_000).catch(async (error) => {
    await stop();
    throw error;
  });
  return {
    ask: async (query) => {
      const answer = await fetch(`http://127.0.0.1:${port}/api/v1/query?query=${encodeURIComponent(query)}`);
      return (await answer.json()) as Awaited<ReturnType<Prometheus['ask']>>;
    },
    stop,
  };
}
