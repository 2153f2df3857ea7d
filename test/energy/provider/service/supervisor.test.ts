import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { type SupervisorOptions, supervise } from '../../../../src/energy/provider/service/supervisor.ts';
import { writeFileAtomic } from '../../../../src/util/files.ts';

let folder: string;
let stop: AbortController;
const supervisors: Promise<void>[] = [];
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'supervisor-'));
  stop = new AbortController();
  writeFileSync(path.join(folder, 'service.log'), '');
});
afterEach(async () => {
  stop.abort();
  await Promise.all(supervisors.splice(0));
  rmSync(folder, { recursive: true });
});

const commandFile = (): string => path.join(folder, 'service-command.json');
const log = (): string => readFileSync(path.join(folder, 'service.log'), 'utf8').replace(/^\S+Z service: /gm, '');
/** Runs until its stdin ends, as `join --exit-on-stdin-close` does. */
const ISLAND = 'echo "start $LINK" >&2; cat; echo "leave $LINK" >&2; exit 130';

function install(script: string, link = 'a', stopTimeoutS = 60): void {
  const command = { command: ['sh', '-c', script], environment: { LINK: link }, stopTimeoutS };
  writeFileAtomic(commandFile(), JSON.stringify(command));
}

function start(options: Partial<SupervisorOptions> = {}): Promise<void> {
  supervisors.push(supervise(folder, { signal: stop.signal, pollMs: 5, restartMs: 0, ...options }));
  return supervisors.at(-1)!;
}

it('stops the island gracefully for a new link, and exits when the command file is deleted', async () => {
  install(ISLAND);
  const ended = start();
  await expect.poll(log).toContain('start a');
  install(ISLAND, 'b');
  await expect.poll(log).toContain('start b');
  rmSync(commandFile());
  await ended;
  const exited = 'the island exited with status 130';
  expect(log()).toBe(`start a\nleave a\n${exited}\nstart b\nleave b\n${exited}\n`);
});

it.each([0, 2, 4])('restarts after a crash, but not after exit status %d', async (status) => {
  install(`test -e ${folder}/crashed && exit ${status}; touch ${folder}/crashed; kill -9 $$`);
  void start();
  await expect.poll(log).toContain(`status ${status}`);
  install(ISLAND);
  await expect.poll(log).toContain('start a');
  expect(log()).toBe(
    `the island exited with status 1; restarting in 0 s\nthe island exited with status ${status}\nstart a\n`,
  );
});

it('kills an island that ignores the request to stop', async () => {
  install('echo start >&2; exec sleep 600', 'a', 0);
  const ended = start();
  await expect.poll(log).toContain('start');
  stop.abort();
  await ended;
  expect(log()).toBe('start\nthe island exited with status 1\n');
});

it('reports a damaged command file, and recovers with the next installation', async () => {
  writeFileSync(commandFile(), '{"command": []}');
  void start();
  await expect.poll(log).toContain('is damaged');
  install(ISLAND);
  await expect.poll(log).toContain('start a');
});

it('the boot supervisor stands by, and takes over when the user logs out', async () => {
  install(ISLAND);
  const logout = new AbortController();
  const session = start({ signal: AbortSignal.any([logout.signal, stop.signal]) });
  await expect.poll(log).toContain('start a');
  let duringStandby = '';
  void start({
    async onStandby() {
      duringStandby = log();
      logout.abort();
      await session;
    },
  });
  await expect.poll(log).toMatch(/leave a\n.*\nstart a/);
  expect(duringStandby).toBe('start a\n');
});
