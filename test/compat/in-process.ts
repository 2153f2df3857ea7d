/** `serve` and `join` on a copy of a release's data, in the test's process. Both end with the test. */
import path from 'node:path';
import { expect, onTestFinished } from 'vitest';
import type { ServeOptions } from '../../src/api/host-options.ts';
import { JOIN_DEFAULTS, type JoinOptions } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import { runOriginOf, SERVE_DEFAULTS, serveRun } from '../../src/api/serve.ts';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import type { RunOrigin } from '../../src/coordinator/run/lifecycle/open-run.ts';

interface Started {
  /** Resolves to how the run ended for this host or island. */
  readonly ended: Promise<string | undefined>;
  /** An island's messages, or a host's lines of JSON. */
  output(): string;
}

const environmentIn = (folder: string) => ({ ...process.env, HELIOTROPE_HOME: path.join(folder, 'home') });

function start(task: (signal: AbortSignal, print: (line: string) => void) => Started['ended']): Started {
  const stop = new AbortController();
  const lines: string[] = [];
  const ended = task(stop.signal, (line) => void lines.push(line));
  const settled = Promise.allSettled([ended]);
  onTestFinished(async () => {
    stop.abort();
    await settled;
  });
  return { ended, output: () => lines.join('\n') };
}

/** Hosts a run file, or the run that `resume` names. @returns the host, and the line that announces the run */
export async function serve(folder: string, { file, ...given }: Partial<ServeOptions> & { readonly file?: string }) {
  const options = { ...SERVE_DEFAULTS, port: 0, lan: false, ...given };
  const context = { runs: path.join(folder, 'runs'), environment: environmentIn(folder), notify: () => {} };
  const source = runOriginOf(file && path.join(folder, file), options, context) as RunOrigin;
  const serving = Promise.withResolvers<ServeLine & { readonly kind: 'serving' }>();
  const host = start(async (handOver, print) => {
    const emit = (line: ServeLine): void => {
      print(JSON.stringify(line));
      if (line.kind === 'serving') serving.resolve(line);
    };
    const never = new AbortController().signal;
    return (await serveRun(source, options, context, { emit, stop: never, interrupt: never, handOver }))?.status;
  });
  host.ended.then(
    () => serving.reject(new Error(`The host ended before it served:\n${host.output()}`)),
    serving.reject,
  );
  return { host, ...(await serving.promise) };
}

/** Paths in `given` are absolute. By default, the island's state folder has its name. */
export function join(folder: string, link: string, name: string, given: Partial<JoinOptions> = {}): Started {
  const options: JoinOptions = {
    ...JOIN_DEFAULTS,
    name,
    device: 'cpu',
    threads: 1,
    state: path.join(folder, name),
    ...given,
  };
  const environment = environmentIn(folder);
  return start(async (signal, notify) => (await joinRun(link, options, { environment, signal, notify }))?.ending);
}

export async function expectFinished(...all: readonly Started[]): Promise<void> {
  await Promise.all(all.map(async ({ ended, output }) => expect(await ended, output()).toBe('finished')));
}
