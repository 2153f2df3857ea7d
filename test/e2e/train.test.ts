import { cpSync, existsSync, globSync, readdirSync, readFileSync, readlinkSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import type { Curve } from '../../src/api/schemas/history.ts';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { leaksIn, secretTexts } from '../coordinator/run-folder/secrets.ts';
import { CONVERSATIONS, writeTinyBase } from '../host/new-run/fixtures.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { firstVariants, IS_SOAK } from '../soak.ts';
import {
  LEARNING,
  NOVEL,
  processesWith,
  reportIn,
  resumeInOneProcess,
  run,
  runWarm,
  scratch,
  start,
  startWarm,
  tinyRun,
  trainInOneProcess,
} from './command.ts';
import { lightRun } from './light-run.ts';

/**
 * Bound on the validation loss after 100 steps. Measured with seeds 1 and 2: four merging islands 3.85 and 3.85; a
 * single island with the same steps and all the text 4.12 and 4.08; untrained 6.25.
 */
const BOUND = 4;

const summaryIn = (folder: string): Summary =>
  JSON.parse(readFileSync(path.join(folder, 'summary.json'), 'utf8')) as Summary;
const metricsIn = (folder: string): readonly LiveRecord[] =>
  readFileSync(path.join(folder, 'metrics.jsonl'), 'utf8')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as LiveRecord);

/** Reads the merges of an active run. The metrics file may be missing or end in a partial line. */
function mergesSoFar(folder: string): readonly (LiveRecord & { readonly kind: 'merge' })[] {
  const file = path.join(folder, 'metrics.jsonl');
  const lines = existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : [];
  return lines.map((line) => JSON.parse(line) as LiveRecord).filter((record) => record.kind === 'merge');
}

describe('heliotrope train', () => {
  it('reaches a lower loss with four islands than with one, and writes a complete run folder', async () => {
    const folder = scratch();
    const { status, stdout } = await trainInOneProcess(tinyRun(folder, 'four', LEARNING), folder);
    expect(status).toBe(0);
    const summary = JSON.parse(stdout) as Summary;
    expect(summary).toMatchObject({ status: 'finished', islands: 4, steps: 100, tokens: 4 * 100 * 4 * 64 });
    expect(summary.validationLoss.before).toBeGreaterThan(6);
    expect(summary.validationLoss.after).toBeLessThan(BOUND);
    const alone = await trainInOneProcess(
      tinyRun(folder, 'alone', { ...LEARNING, islands: 1, outer: { strategy: 'fedavg', innerSteps: 50 } }),
      folder,
    );
    expect((JSON.parse(alone.stdout) as Summary).validationLoss.after).toBeGreaterThan(BOUND);

    const made = path.join(folder, 'runs/four');
    for (const file of [
      'model.safetensors',
      'config.json',
      'tokenizer.json',
      'generation_config.json',
      'README.md',
      'metrics.jsonl',
      'run.yaml',
      'summary.json',
      'report.html',
      'events.log',
      'blobs',
    ]) {
      expect([file, existsSync(path.join(made, file))]).toEqual([file, true]);
    }
    expect(readlinkSync(path.join(folder, 'runs/latest'))).toBe('alone');
    const drawn = reportIn(made)['/v1/runs/four/curve'] as Curve;
    expect(drawn.validationLoss.findLast((loss) => loss !== null)).toBeCloseTo(summary.validationLoss.after!, 4);
    expect(reportIn(made)['/v1/runs/four']).toMatchObject({ state: 'finished' });
    expect(JSON.stringify(reportIn(made))).not.toContain('hosted-elsewhere');
    expect(summary.bytesPerIsland).toBeLessThan(summary.bytesPerIslandDataParallel / 5);
    expect(summary).toMatchObject({ energyQuality: 'assumed', hardware: expect.stringMatching(/^4 × cpu with \d/) });
    expect(readFileSync(path.join(made, 'README.md'), 'utf8')).toMatch(
      /co2_eq_emissions:\n {2}emissions: [\d.e+-]+\n {2}source: .*\n {2}training_type: pre-training\n {2}hardware_used: "4 × cpu/,
    );
    expect(
      summaryIn(made)
        .islandDetails.map((d) => d.island)
        .sort(),
    ).toEqual(['island-1', 'island-2', 'island-3', 'island-4']);

    const evaluated = JSON.parse((await runWarm(['eval', 'four', '--json'], folder)).stdout) as { loss: number };
    expect(evaluated.loss).toBeCloseTo(summary.validationLoss.after!, 2);
    const unreadable = path.join(folder, 'runs/unreadable');
    cpSync(made, unreadable, { recursive: true });
    writeFileSync(path.join(unreadable, 'tokenizer.json'), '{}');
    expect((await runWarm(['eval', 'unreadable'], folder)).stderr).toMatch(/HELIO-1004/);
    rmSync(unreadable, { recursive: true });
    const sampled = await run(['sample', 'four', '--prompt', 'Anne', '--tokens', '10', '--temperature', '0'], folder);
    expect(sampled.stdout.startsWith('Anne')).toBe(true);
    expect((await run(['sample', 'latest', '--tokens', '5'], folder)).status).toBe(0);
    const long = await run(['sample', 'four', '--prompt', 'Anne '.repeat(500), '--tokens', '1'], folder);
    expect(long.stderr).toMatch(
      /The prompt has \d+ tokens, and the model's context is \d+ tokens: the beginning is ignored/,
    );
    const listed = JSON.parse((await run(['runs', '--json'], folder)).stdout) as { name: string; latest: boolean }[];
    expect(listed.map((r) => [r.name, r.latest])).toEqual([
      ['alone', true],
      ['four', false],
    ]);
  });

  it('gives bit-identical results after a coordinator crash, Ctrl-C and a resume', async () => {
    const folder = scratch();
    const settings = {
      islands: 2,
      seed: 7,
      // Long enough for both faults to arrive mid-run, since the steps are slowed down.
      stop: { steps: 150 },
      // Lossy codecs in both directions, so their error-feedback residuals must be restored too.
      outer: { schedule: 'fixed', innerSteps: 10, graceS: 60, upCodec: 'int4', downCodec: 'int8' },
      // The last checkpoint is far behind when the coordinator is killed.
      checkpoints: { everyMerges: 1_000 },
    };
    const [made, straight] = [path.join(folder, 'runs/broken'), path.join(folder, 'runs/straight')];
    expect((await trainInOneProcess(lightRun(folder, 'straight', settings), folder)).status).toBe(0);
    const broken = start(['train', lightRun(folder, 'broken', settings)], folder, SLOW_STEPS);
    const mergesReach = (count: number): Promise<void> =>
      expect.poll(() => mergesSoFar(made).length, { timeout: 300_000 }).toBeGreaterThanOrEqual(count);
    await mergesReach(2);
    for (const times of firstVariants(1, [1, 2])) {
      const [coordinator] = processesWith('serve', folder, 'broken');
      process.kill(coordinator!, 'SIGKILL');
      await broken.said(new RegExp(`(the coordinator ended \\(signal SIGKILL\\); restarting it[^]*){${times}}`));
      // The new coordinator may first log a merge that its predecessor had only stored.
      await mergesReach(mergesSoFar(made).length + 2);
    }
    broken.child.kill('SIGINT');
    const stopped = await broken.done;
    expect([stopped.status, stopped.stderr]).toEqual([
      130,
      expect.stringContaining('heliotrope train --resume broken'),
    ]);
    const first = summaryIn(made);
    expect(first.status).toBe('interrupted');
    expect(processesWith(path.dirname(made))).toEqual([]);
    expect(mergesSoFar(made).length).toBeLessThan(15);

    const resumed = await runWarm(['train', '--resume', 'broken', '--json'], folder);
    expect(resumed.status, resumed.stderr).toBe(0);
    expect(processesWith(path.dirname(made))).toEqual([]);
    expect(mergesSoFar(made).map(({ version }) => version)).toEqual(Array.from({ length: 15 }, (_, i) => i + 1));
    const model = (run: string): Buffer => readFileSync(path.join(run, 'model.safetensors'));
    expect(Buffer.compare(model(made), model(straight))).toBe(0);
    const [all, reference] = [JSON.parse(resumed.stdout) as Summary, summaryIn(straight)];
    expect(all.validationLoss.after).toBe(reference.validationLoss.after);
    // The summary covers all processes. Counting only the last one would understate the cost of interrupted runs.
    expect([all.startedAt, all.tokens]).toEqual([first.startedAt, reference.tokens]);
    expect(all.wallS).toBeGreaterThan(first.wallS);
    expect(all.energyWh).toBeGreaterThan(first.energyWh);
    // A killed coordinator loses its last seconds of traffic counts, so the undisturbed run is no lower bound. Each
    // further merge adds half a byte up and one byte down per parameter.
    const resumedBytes = 1.5 * all.parameters * (all.merges - first.merges);
    expect(all.bytesPerIsland).toBeGreaterThanOrEqual(first.bytesPerIsland + resumedBytes);

    const trace = JSON.parse(readFileSync(path.join(made, 'trace.json'), 'utf8')) as readonly {
      ph?: string;
      name?: string;
    }[];
    for (const name of ['step', 'copy', 'pack', 'contribution', 'merged', 'open', 'take'])
      expect([name, trace.some((span) => span.ph === 'X' && span.name === name)]).toEqual([name, true]);

    // The keys of the islands, and their invitation, stay out of the run folder.
    const secrets = secretTexts(made);
    const keys = [1, 2].map((n) => path.join(`islands/island-${n}/island.key`));
    expect(Object.keys(secrets)).toEqual([...keys, 'run.admin', 'run.key']);
    // Every invitation to this run starts with this text (12 bytes are 16 characters in base64).
    const invitation = Buffer.from('{"run":"brok').toString('base64url');
    expect(leaksIn(made, { ...secrets, invitation })).toEqual([]);
  });

  it('resumes a finished run only with more steps and the same fragments', async () => {
    const folder = scratch();
    const settings = { islands: 1, stop: { steps: 20 } };
    const first = JSON.parse((await trainInOneProcess(lightRun(folder, 'done', settings), folder)).stdout) as Summary;
    const refusal = () => runWarm(['serve', '--resume', 'done', '--port', '0'], folder);
    expect(await refusal()).toMatchObject({ status: 2, stderr: expect.stringContaining('raise stop.steps') });
    const file = path.join(folder, 'runs/done/run.yaml');
    const longer = readFileSync(file, 'utf8').replace(' steps: 20', ' steps: 30');
    writeFileSync(file, longer.replace('fragments: 1', 'fragments: 2'));
    expect(await refusal()).toMatchObject({
      status: 2,
      stderr: expect.stringContaining('this run was started with 1'),
    });
    writeFileSync(file, longer);
    const { status, stdout } = await resumeInOneProcess('done', folder);
    const { steps, wallS } = JSON.parse(stdout) as Summary;
    expect([status, steps]).toEqual([0, 30]);
    expect(wallS).toBeGreaterThan(first.wallS);
  });

  it('reports an island crash, continues, and lets the island rejoin at the next merge', async () => {
    const folder = scratch();
    // The step limit is never reached: the test stops the run.
    const file = lightRun(folder, 'crash', { islands: 2, stop: { steps: 100_000 } });
    const training = startWarm(['train', file], folder, SLOW_STEPS);
    /** Returns the contributing islands of each merge. */
    const merges = (): readonly string[] =>
      mergesSoFar(path.join(folder, 'runs/crash')).map((merge) => merge.contributions.map((c) => c.island).join(' '));
    const merged = (islands: string): Promise<void> =>
      expect.poll(merges, { timeout: 120_000, interval: 100 }).toContain(islands);
    await merged('island-1 island-2');
    const [victim] = processesWith(path.join(folder, 'runs'), '--name island-2');
    const before = merges().length;
    process.kill(victim!, 'SIGKILL');
    await expect.poll(() => merges().slice(before)).toContain('island-1');
    await expect.poll(() => merges().at(-1), { timeout: 120_000 }).toBe('island-1 island-2');
    training.child.kill('SIGINT');
    const { status, stderr } = await training.done;
    expect(status).toBe(130);
    expect(stderr).toContain('island-2 crashed (signal SIGKILL); restarting it while the run continues');
    expect(summaryIn(path.join(folder, 'runs/crash')).islandDetails.find((d) => d.island === 'island-2')?.joins).toBe(
      2,
    );
  });

  it('shows a fallback of its island, and refuses to modify a run that is training', async () => {
    const folder = scratch();
    const file = lightRun(folder, 'busy', { islands: 1, stop: { steps: 100_000 }, inner: { precision: 'bfloat16' } });
    const first = startWarm(['train', file], folder, SLOW_STEPS);
    await first.said(/ training$/m);
    await first.said('training in float32: the embedded engine has no fast bfloat16');
    for (const args of [
      ['train', file],
      ['train', '--resume', 'busy'],
    ]) {
      const second = await runWarm(args, folder);
      expect([second.status, second.stderr]).toEqual([
        2,
        expect.stringMatching(/HELIO-1005.*is being trained right now, by process \d+/s),
      ]);
    }
    // The command goes to the run's own host, which reports the pause on its terminal.
    expect((await run(['runs', 'pause', 'busy'], folder)).status).toBe(0);
    await first.said('paused: training waits. To resume: `heliotrope runs resume busy`');
    expect(first.stderr()).not.toMatch(/island|merge/i);
    first.child.kill('SIGINT');
    expect(await first.done).toMatchObject({
      status: 130,
      stderr: expect.stringContaining('Stopped while it was paused. To resume: heliotrope train --resume busy'),
    });
    expect(existsSync(path.join(folder, 'runs/busy/run.lock'))).toBe(false);
  });

  it('keeps the steps of a fine-tune that flags describe, if it is stopped in its only round', async () => {
    const folder = scratch();
    writeTinyBase(path.join(folder, 'tiny'));
    writeFileSync(path.join(folder, 'chats.jsonl'), CONVERSATIONS);
    const flags = '--model tiny --data chats.jsonl --engine embedded stop.steps=9000 outer.innerSteps=9000';
    const training = startWarm(['train', ...flags.split(' ')], folder, SLOW_STEPS);
    const made = path.join(folder, 'runs/chats');
    await training.said(/ training$/m);
    const reportedStep = (): number =>
      Number([...readFileSync(path.join(made, 'metrics.jsonl'), 'utf8').matchAll(/"step":(\d+)/g)].at(-1)?.[1] ?? 0);
    await expect.poll(reportedStep).toBeGreaterThan(0);
    const step = reportedStep();
    training.child.kill('SIGINT');
    const { status, stdout } = await training.done;
    expect([status, stdout]).toEqual([130, expect.not.stringContaining('Nothing was trained')]);
    expect(summaryIn(made).checkpointStep).toBeGreaterThanOrEqual(step);
    expect(globSync('**/*model.safetensors', { cwd: made })).toEqual([]);
    expect(existsSync(path.join(made, 'command.sha256'))).toBe(true);
  });

  it('does not speak of waiting islands if its host is stopped without any', async () => {
    const folder = scratch();
    const serving = startWarm(['serve', lightRun(folder, 'alone', {}), '--port', '0'], folder);
    await serving.said('heliotrope join');
    serving.child.kill('SIGINT');
    const { status, stderr } = await serving.done;
    expect([status, stderr]).toEqual([130, expect.stringContaining('To resume: heliotrope serve --resume alone')]);
    expect(stderr).not.toMatch(/islands (are )?wait/);
  });

  it('can be stopped before its coordinator listens', async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'early', { islands: 1 });
    const training = start(['train', file], folder);
    const serving = (): number => processesWith('serve', file, '--jsonl').length;
    await expect.poll(serving, { interval: 5 }).toBe(1);
    training.child.kill('SIGINT');
    const { status, stderr } = await training.done;
    expect([status, stderr]).toEqual([130, expect.not.stringContaining('error HELIO')]);
  });

  it('starts its islands before the run is prepared, and ends them if that fails', async () => {
    const folder = scratch();
    const training = start(['train', tinyRun(folder, 'no-data', { islands: 2, data: 'absent.txt' })], folder);
    const islands = (): number => processesWith('join', path.join(folder, 'runs')).length;
    await expect.poll(islands, { interval: 5 }).toBe(2);
    expect(await training.done).toMatchObject({ status: 2, stderr: expect.stringContaining('HELIO-1003') });
    await expect.poll(islands).toBe(0);
  });

  it.runIf(IS_SOAK)('[soak] reaches the same loss bound with int4 codecs, using a fifth of the bytes', async () => {
    const folder = scratch();
    const outer = { innerSteps: 10, upCodec: 'int4', downCodec: 'int4' };
    const { stdout } = await trainInOneProcess(tinyRun(folder, 'bits', { ...LEARNING, outer }), folder);
    const summary = JSON.parse(stdout) as Summary;
    expect(summary.validationLoss.after).toBeLessThan(BOUND);
    expect(summary.bytesPerIsland).toBeLessThan(summary.bytesPerIslandDataParallel / 45);
  });

  it.runIf(IS_SOAK)('[soak] merges fragments while the islands keep training', async () => {
    const folder = scratch();
    const outer = {
      strategy: 'decoupled',
      innerSteps: 10,
      fragments: 3,
      overlapSteps: 3,
      upCodec: 'e3m0',
      downCodec: 'int8',
    };
    const { status, stdout } = await trainInOneProcess(tinyRun(folder, 'fragments', { ...LEARNING, outer }), folder);
    const summary = JSON.parse(stdout) as Summary;
    expect([status, summary.steps]).toEqual([0, 100]);
    expect(summary.validationLoss.after).toBeLessThan(BOUND);
    const merged = metricsIn(path.join(folder, 'runs/fragments')).flatMap((r) =>
      r.kind === 'merge' ? [r.fragment] : [],
    );
    expect(new Set(merged)).toEqual(new Set([0, 1, 2]));
  });

  it('trains on JSON Lines with a tokenizer from another run', async () => {
    const folder = scratch();
    const novel = readFileSync(NOVEL, 'utf8').slice(0, 60_000);
    const lines = novel.split('\n\n').map((text) => JSON.stringify({ text }));
    writeFileSync(path.join(folder, 'paragraphs.jsonl'), `${lines.join('\n')}\n`);
    const short = { islands: 1, stop: { steps: 10 }, data: 'paragraphs.jsonl' };
    expect(
      (await trainInOneProcess(lightRun(folder, 'first', { ...short, tokenizer: LEARNING.tokenizer }), folder)).status,
    ).toBe(0);
    const tokenizer = { path: 'runs/first/tokenizer.json' };
    const { stdout } = await trainInOneProcess(lightRun(folder, 'second', { ...short, tokenizer }), folder);
    expect(JSON.parse(stdout) as Summary).toMatchObject({ status: 'finished', vocabularySize: 512, steps: 10 });
  });

  it('renames an earlier run of the same name with a numeric suffix, and ignores its checkpoints', async () => {
    const folder = scratch();
    const file = lightRun(folder, 'same', { islands: 1, stop: { steps: 20 }, checkpoints: { everyMerges: 1 } });
    const losses: (number | null)[] = [];
    for (let i = 0; i < 3; i++) {
      const serving = startWarm(['serve', file, '--port', '0', '--json'], folder);
      await serving.said(/heliotrope join '(http:[^']+)'/);
      const url = /heliotrope join '(http:[^']+)'/.exec(serving.stderr())![1]!;
      // The --state folder still has the checkpoints of the first run. The default folder keeps none.
      const state = i < 2 ? ['--state', 'attic'] : [];
      expect((await runWarm(['join', url, '--name', 'attic', '--threads', '1', ...state], folder)).status).toBe(0);
      losses.push((JSON.parse((await serving.done).stdout) as Summary).validationLoss.after);
    }
    expect(losses).toEqual([losses[0], losses[0], losses[0]]);
    const made = readdirSync(path.join(folder, 'runs')).filter((name) => !name.startsWith('.'));
    expect(made.sort()).toEqual(['latest', 'same', 'same-1', 'same-2']);
    expect(readlinkSync(path.join(folder, 'runs/latest'))).toBe('same');
    const checkpointsIn = (state: string) => globSync(`${state}/**/checkpoint-*`, { cwd: folder });
    expect(checkpointsIn('attic')).not.toEqual([]);
    expect([readdirSync(path.join(folder, 'home/islands')).length, checkpointsIn('home')]).toEqual([1, []]);
  });

  it('serves a run to islands that join with their own names and data', async () => {
    const folder = scratch();
    const serving = startWarm(
      ['serve', lightRun(folder, 'open', { islands: 2, stop: { steps: 20 } }), '--port', '0', '--json'],
      folder,
    );
    await serving.said(/heliotrope join '(http:[^']+)'/);
    const url = /heliotrope join '(http:[^']+)'/.exec(serving.stderr())![1]!;
    // Forge an invitation with a higher use limit.
    const forged = url.replace(/invitation=[^.]+/, `invitation=${Buffer.from('{"uses":9}').toString('base64url')}`);
    const refused = await runWarm(['join', forged, '--name', 'thief'], folder);
    expect([refused.status, refused.stderr]).toEqual([4, expect.stringContaining("not signed by this run's host")]);
    const [attic, lab] = [
      startWarm(['join', url, '--name', 'attic', '--threads', '1'], folder),
      startWarm(
        ['join', url, '--name', 'lab', '--threads', '1', '--data', path.join(folder, '../does-not-exist.txt')],
        folder,
      ),
    ];
    expect((await lab.done).stderr).toContain('does-not-exist.txt');
    const own = path.join(folder, 'own.txt');
    writeFileSync(own, 'Data of its own, which nobody else sees. '.repeat(40));
    const second = startWarm(['join', url, '--name', 'lab', '--threads', '1', '--data', own, '--json'], folder);
    const outcome = await second.done;
    expect(outcome.stdout).toContain('"ending": "finished"');
    expect(outcome.stderr).toContain('training on local data, which stays on this machine');
    expect((await attic.done).status).toBe(0);
    const { status, stdout } = await serving.done;
    expect(status).toBe(0);
    const { islandDetails, validationLoss } = JSON.parse(stdout) as Summary;
    expect(islandDetails.map((d) => d.island).sort()).toEqual(['attic', 'lab']);
    expect(validationLoss.after).not.toBeNull();
    const validated = islandDetails.filter(({ evaluateS }) => evaluateS > 0);
    // Both islands receive the validation data.
    expect(validated.map(({ island }) => island).sort()).toEqual(['attic', 'lab']);
  });
});
