import { linkSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { describe, expect, it } from 'vitest';
import { storeConditions, withStoredConditions } from '../../src/cli/market/stored-conditions.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readSecret } from '../coordinator/run-folder/secrets.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { linkIn, run, runWarm, scratch, start, startWarm, tinyRun, trainInOneProcess } from './command.ts';
import { lightRun } from './light-run.ts';

/** Operating a long-running coordinator. */

slowDownSteps();

/** Long enough, with slow steps, to interrupt a run after its first merge. */
const STEPS = 200;

const summaryIn = (folder: string, name: string): Summary =>
  JSON.parse(readFileSync(path.join(folder, 'runs', name, 'summary.json'), 'utf8')) as Summary;
const hasMerged = (folder: string, name: string): Promise<void> =>
  expect.poll(() => readFileSync(path.join(folder, 'runs', name, 'metrics.jsonl'), 'utf8')).toContain('"kind":"merge"');

describe('a coordinator as a service', () => {
  it('applies --islands on resume, and warns about run file changes that it ignores', async () => {
    const folder = scratch();
    /** Returns the stderr of a `serve` that is stopped once it waits for islands. */
    const waits = async (...args: readonly string[]): Promise<string> => {
      const serving = startWarm(['serve', ...args, '--port', '0'], folder);
      await serving.said(/waiting for \d islands?/);
      serving.child.kill('SIGTERM');
      return (await serving.done).stderr;
    };
    expect(await waits(tinyRun(folder, 'fewer', { islands: 4 }))).toContain('waiting for 4 islands');
    const changed = tinyRun(folder, 'fewer', { islands: 4, batch: 2 });
    const said = await waits(changed, '--continue', '--islands', '3');
    expect(said).toContain('waiting for 3 islands');
    expect(said).toContain('differs from the resumed run in batchSize; the run keeps its stored settings');
    // The number of data shards is unchanged.
    expect(await waits('--resume', 'fewer')).toContain('waiting for 4 islands');
  });

  it.each([
    ['nope', 'HELIO-3004'],
    ['.', 'HELIO-3004'],
    ['notes.md', 'HELIO-3001'],
  ])('reports a missing or invalid input file: %s', async (file, code) => {
    const folder = scratch();
    writeFileSync(path.join(folder, 'notes.md'), '# Notes');
    expect(await run(['site', 'audit', file], folder)).toMatchObject({
      status: expect.toSatisfy((status: number) => status > 0),
      stderr: expect.stringContaining(`error ${code}`),
    });
  });

  it('reads options from a file and the environment, and restarts without losing its islands', async () => {
    const folder = scratch();
    const file = lightRun(folder, 'service', {
      islands: 1,
      stop: { steps: STEPS },
      outer: { innerSteps: 10, graceS: 60 },
      // A checkpoint prunes the merges before it, which this test looks for.
      checkpoints: { everyMerges: 1_000 },
    });
    writeFileSync(
      path.join(folder, 'serve.yaml'),
      'port: 0\nheartbeat-timeout: 9\ncontinue: true\nno-lan: true\nannounce: [a.example, b.example:7]\n',
    );
    const first = startWarm(['serve', file, '--config', 'serve.yaml'], folder);
    await first.said(/heliotrope join '/);
    const announced = linkIn(first.stderr());
    expect([new URL(announced).hostname, announced]).toEqual([
      'a.example',
      expect.stringContaining('at=b.example%3A7'),
    ]);
    const port = /listening on 127\.0\.0\.1:(\d+)/.exec(first.stderr())![1]!;
    const link = announced.replace(/a\.example:\d+/, `127.0.0.1:${port}`).replace('&at=b.example%3A7', '');
    const showStatus = () => run(['status', 'service', '--json'], folder);
    // Leaves two warm processes, for the island and for `status`, which must answer before the run ends.
    await Promise.all([showStatus(), showStatus()]);
    const attic = startWarm(['join', link, '--name', 'attic', '--threads', '1'], folder);
    await hasMerged(folder, 'service');
    const status = JSON.parse((await showStatus()).stdout) as object;
    expect(status).toMatchObject({ phase: 'training', islands: [{ island: 'attic', status: 'training' }] });

    first.child.kill('SIGTERM');
    const ended = await first.done;
    expect([ended.status, ended.stderr]).toEqual([0, expect.stringContaining('stopped; resume the run')]);
    // It wrote a checkpoint on shutdown, so its successor, which may be another version, has no events to replay.
    const database = new DatabaseSync(path.join(folder, 'runs/service/run.sqlite'), { readOnly: true });
    const left = database
      .prepare(
        `SELECT islands_saved, committed, (SELECT COUNT(*) FROM helio_events AS e WHERE e.seq > c.seq) AS events,
          (SELECT COUNT(*) FROM helio_merges AS m WHERE m.seq > c.seq) AS merges FROM helio_checkpoints AS c ORDER BY seq DESC`,
      )
      .get();
    expect(left).toEqual({ islands_saved: 0, committed: 1, events: 0, merges: 0 });
    const records = database.prepare("SELECT what FROM helio_merges WHERE what LIKE '%attic%'").all();
    expect(records.length).toBeGreaterThan(0);
    expect(database.prepare("SELECT COUNT(*) AS rows FROM helio_series WHERE island = 'attic'").get()).toMatchObject({
      rows: expect.toSatisfy((rows: number) => rows > 0),
    });
    database.close();
    const second = start(['serve', file, '--config', 'serve.yaml', '--log', 'json'], folder, { HELIOTROPE_PORT: port });
    const { status: code, stderr } = await second.done;
    expect([code, (await attic.done).status]).toEqual([0, 0]);
    expect(summaryIn(folder, 'service')).toMatchObject({ status: 'finished', merges: STEPS / 10, islands: 1 });

    const lines = stderr
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as { level: number; event: string; msg: string });
    expect(lines.map((line) => line.event)).toEqual(
      expect.arrayContaining(['serving', 'phase', 'island', 'evaluation']),
    );
    for (const secret of [
      new URL(announced).hash.split('=')[1]!.slice(0, 60),
      readSecret(path.join(folder, 'runs/service'), 'run.admin'),
    ])
      expect(stderr).not.toContain(secret);
    const again = await runWarm(['serve', file, '--config', 'serve.yaml'], folder);
    expect([again.status, again.stderr]).toEqual([0, expect.stringContaining('is finished; nothing to do')]);
    const lingering = await runWarm(['serve', file, '--config', 'serve.yaml', '--linger', '1s'], folder);
    expect([lingering.status, lingering.stdout + lingering.stderr]).toEqual([
      0,
      // Only a federation has sites that could fetch it.
      expect.stringMatching(/serving the result [^;\n]* \(Ctrl-C: exit\)/),
    ]);
  });

  it('reports the loss of the model that it saves at Ctrl-C, long before a periodic validation is due', async () => {
    const folder = scratch();
    const evaluation = { tokens: 1024, everyMerges: 1_000_000 };
    const file = tinyRun(folder, 'early', { islands: 1, stop: { steps: 100_000 }, evaluation });
    const serving = startWarm(['serve', file, '--port', '0', '--heartbeat-timeout', '120'], folder);
    await serving.said(/heliotrope join '/);
    const attic = startWarm(['join', linkIn(serving.stderr()), '--name', 'attic', '--threads', '1'], folder);
    await hasMerged(folder, 'early');
    serving.child.kill('SIGINT');
    expect((await serving.done).status).toBe(130);
    attic.child.kill('SIGINT');
    const { before, after } = summaryIn(folder, 'early').validationLoss;
    expect(after).toBeLessThan(before!);
  });

  it('writes the result of a run whose host was killed after its last merge', async () => {
    const folder = scratch();
    const file = lightRun(folder, 'late', { islands: 1, stop: { steps: 10 } });
    expect((await trainInOneProcess(file, folder)).status).toBe(0);
    const { validationLoss } = summaryIn(folder, 'late');
    for (const name of ['summary.json', 'model.safetensors']) rmSync(path.join(folder, 'runs/late', name));
    const { status, stderr } = await runWarm(['serve', '--resume', 'late', '--port', '0'], folder);
    expect(status, stderr).toBe(0);
    expect(summaryIn(folder, 'late')).toMatchObject({ status: 'finished', validationLoss });
  });

  it('fails over to a standby at the same address when killed', async () => {
    const folder = scratch();
    const file = lightRun(folder, 'standby', { islands: 1, stop: { steps: STEPS } });
    const first = startWarm(['serve', file, '--port', '0', '--no-lan'], folder);
    await first.said(/heliotrope join '/);
    const second = startWarm(['serve', file, '--standby', '--no-lan'], folder);
    await second.said('another process hosts standby');
    const attic = startWarm(['join', linkIn(first.stderr()), '--name', 'attic', '--threads', '1'], folder);
    await hasMerged(folder, 'standby');
    first.child.kill('SIGKILL');
    expect([(await second.done).status, (await attic.done).status]).toEqual([0, 0]);
    expect(summaryIn(folder, 'standby')).toMatchObject({ status: 'finished', merges: STEPS / 10, islands: 1 });
  });

  it.each<[string, string, NodeJS.ProcessEnv, RegExp]>([
    ['an unknown option in its file', 'prot: 1', {}, /serve\.yaml: unknown option prot.*port/s],
    [
      'a wrong value in its file',
      'heartbeat-timeout: soon',
      {},
      /serve\.yaml: heartbeat-timeout is "soon".*from 1 to 3600 seconds/s,
    ],
    [
      'a wrong value in its environment',
      'heartbeat-timeout: 9',
      { HELIOTROPE_PORT: 'x' },
      /HELIOTROPE_PORT is "x".*whole number/s,
    ],
    ['a file that is not YAML', 'a: [', {}, /serve\.yaml is not YAML/],
    ['an unknown kind of store', 'port: 0\nstore: mysql://x', {}, /--store mysql:\/\/x is not a database URL/],
    ['an unreachable database', 'port: 0\nstore: postgres://x@127.0.0.1:9/x', {}, /HELIO-3006.*127\.0\.0\.1:9/s],
  ])('reports %s', async (_, config, env, message) => {
    const folder = scratch();
    writeFileSync(path.join(folder, 'serve.yaml'), config);
    const file = tinyRun(folder, 'bad', { islands: 1 });
    const outcome = await runWarm(['serve', file, '--config', 'serve.yaml'], folder, env);
    expect([outcome.status === 0, outcome.stderr]).toEqual([false, expect.stringMatching(message)]);
  });

  it('lets the operator admit or decline islands that have no invitation', async () => {
    const folder = scratch();
    const serving = startWarm(
      ['serve', lightRun(folder, 'asked', { islands: 1, stop: { steps: 20 } }), '--port', '0'],
      folder,
    );
    await serving.said(/heliotrope join '/);
    const bareLink = linkIn(serving.stderr()).replace(/#.*/, '');
    const [attic, thief] = ['attic', 'thief'].map((name) =>
      startWarm(['join', bareLink, '--name', name, '--threads', '1', '--state', path.join(folder, name)], folder),
    );
    await attic!.said('Waiting for the host to approve attic');
    await thief!.said('Waiting for the host to approve');
    await serving.said('heliotrope admit asked thief');
    expect((await run(['admit', 'asked', 'thief', '--refuse'], folder)).stdout).toContain('thief was declined');
    expect([(await thief!.done).status, (await thief!.done).stderr]).toEqual([
      4,
      expect.stringContaining("declined this island's request to join"),
    ]);
    expect((await run(['admit', 'asked', 'attic'], folder)).status).toBe(0);
    expect([(await attic!.done).status, (await serving.done).status]).toEqual([0, 0]);
    const nobody = await run(['admit', 'asked', 'attic'], folder);
    expect([nobody.status, nobody.stderr]).toEqual([
      3,
      expect.stringMatching(/No coordinator answers at 127\.0\.0\.1/),
    ]);
  });
});

describe('moving a run', () => {
  it('exports a run and resumes it elsewhere, and rejects a corrupt archive without leaving files', async () => {
    const [here, there] = [scratch(), scratch()];
    const training = startWarm(['train', lightRun(here, 'moving', { islands: 1, stop: { steps: STEPS } })], here);
    await hasMerged(here, 'moving');
    training.child.kill('SIGINT');
    expect((await training.done).status).toBe(130);
    const earlierIn = (folder: string): string => path.join(folder, 'runs', 'moving', 'earlier-model');
    mkdirSync(earlierIn(here));
    for (const name of ['model.safetensors', 'modeling_own.py', 'preparation.json', 'run.yaml'])
      writeFileSync(path.join(earlierIn(here), name), '');
    storeConditions(path.join(here, 'runs', 'moving'), { maxCarbon: 50 });
    const file = path.join(there, 'run.tar.gz');
    expect((await run(['runs', 'export', 'moving', '--out', file], here)).status).toBe(0);
    const account = (await run(['receipts', 'moving'], here)).stdout;
    expect(account).toMatch(/^island-1 +\d+ merges? +[\d,]+ tokens .*\nAll are signed by the host \S+\.\n$/);
    const own = path.join(there, 'own.tar.gz');
    // An earlier archive is replaced only by a complete one, so its bytes are never written to.
    writeFileSync(own, 'earlier');
    linkSync(own, `${own}.link`);
    expect((await run(['runs', 'export', 'moving', '--with-keys', '--out', own], here)).status).toBe(0);
    expect([readFileSync(`${own}.link`, 'utf8'), statSync(own).mode & 0o777]).toEqual(['earlier', 0o600]);
    rmSync(path.join(here, 'runs'), { recursive: true });
    // The receipts verify both with the keys (same host identity) and without them (signed by the previous host).
    for (const args of [[own, '--with-keys'], [file]]) {
      expect((await run(['runs', 'import', ...args], there)).stdout).toContain('train --resume moving');
      expect((await run(['receipts', 'moving'], there)).stdout).toBe(account);
    }
    const renamed = await run(['runs', 'export', 'moving-1', '--json'], there);
    expect(path.basename(JSON.parse(renamed.stdout).file)).toBe('moving-1.heliotrope.tar.gz');
    // Code and a second run file would escape the import's checks.
    expect(readdirSync(earlierIn(there)).toSorted()).toEqual(['model.safetensors', 'preparation.json']);
    expect(withStoredConditions(path.join(there, 'runs', 'moving'), {}, () => {})).toEqual({ maxCarbon: 50 });
    const resumed = await runWarm(['train', '--resume', 'moving', '--json'], there);
    expect(JSON.parse(resumed.stdout)).toMatchObject({ status: 'finished', steps: STEPS, merges: STEPS / 10 });
    expect((await run(['receipts', 'moving'], there)).stdout).toMatch(
      /^island-1 +20 merges .*\nAll are signed by the hosts \S+ and \S+\.\n$/,
    );
    expect((await run(['status', 'moving'], there)).stdout).toMatch(/moving: finished .*validation loss/s);
    truncateSync(file, 20_000);
    const damaged = await run(['runs', 'import', file], here);
    expect([damaged.status, damaged.stderr]).toEqual([1, expect.stringMatching(/HELIO-3001.*is not an exported run/s)]);
    expect((await run(['runs', '--json'], here)).stdout.trim()).toBe('[]');
  });
});
