import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import { rlViewOf } from '../../../src/coordinator/rl/view.ts';
import { openEndedRun } from '../../../src/coordinator/run/views/ended-run.ts';
import { isGenuine } from '../../../src/exchange/protocol/receipts.ts';
import { type ExplainedStatus, explainedStatus } from '../../../src/exchange/protocol/status.ts';
import { hostRun } from '../../../src/host/serve-one.ts';
import { MergedTokens } from '../../../src/market/agents/tenant/settlement.ts';
import { run, scratch, start } from '../../e2e/command.ts';
import { hostOptions } from '../../host/host-options.ts';
import { SOLVED_AT, scriptedIsland } from './scripted-islands.ts';

const root = scratch();
afterAll(() => rmSync(root, { recursive: true, force: true }));

const [GROUP_SIZE, GROUPS_PER_STEP, HELD_OUT, TOKENS_PER_COMPLETION] = [2, 2, 4, 2];

function writeRun(name: string, rl: object = {}, more: object = {}): string {
  const folder = path.join(root, name);
  mkdirSync(folder);
  const prompts = Array.from({ length: 40 }, (_, i) => JSON.stringify({ prompt: `item ${i}`, answer: 7 }));
  writeFileSync(path.join(folder, 'prompts.jsonl'), prompts.join('\n'));
  const file = {
    model: { layers: 1, width: 8, heads: 1 },
    tokenizer: { vocabularySize: 257 },
    data: 'prompts.jsonl',
    rl: { reward: 'numeric', groupSize: GROUP_SIZE, maxTokens: 4, ...rl },
    batch: GROUP_SIZE * GROUPS_PER_STEP,
    context: 16,
    sample: { tokens: 1 },
    stop: { steps: 7 },
    evaluation: { everyMerges: 2 },
    ...more,
  };
  writeFileSync(path.join(folder, 'run.yaml'), JSON.stringify(file));
  return folder;
}

async function serve(folder: string, isResumed = false) {
  const runs = path.join(folder, 'runs');
  const runFolder = path.join(runs, 'run');
  const serving = Promise.withResolvers<string>();
  const records: RunRecord[] = [];
  const summary = hostRun({
    ...hostOptions(runs, { leaseS: 600, gatherS: 600 }),
    source: isResumed
      ? { kind: 'resume', folder: runFolder }
      : { kind: 'file', file: path.join(folder, 'run.yaml'), runs },
    islands: undefined,
    stop: new AbortController().signal,
    emit(line) {
      if (line.kind === 'serving') serving.resolve(line.invitation);
      if (line.kind === 'record') records.push(line.record);
    },
  });
  summary.catch(serving.reject);
  const of = <K extends RunRecord['kind']>(kind: K) =>
    records.filter((record): record is RunRecord & { kind: K } => record.kind === kind);
  return { link: await serving.promise, summary, of, runFolder };
}

const AS_ROLLOUT = { platform: { role: 'rollout' } } as const;

describe('a reinforcement learning run', () => {
  test('trains, validates, pays for accepted rollouts, and bans an island that cheats', async () => {
    const { link, summary, of, runFolder } = await serve(writeRun('whole'));
    const learner = await scriptedIsland(link, 'learner');
    expect((await learner.assignment).role).toBe('learner');
    const tab = await scriptedIsland(link, 'tab', { platform: { kind: 'tab' } });
    expect(await tab.ended).toMatchObject({
      code: 'HELIO-4006',
      what: expect.stringMatching(/reinforcement learning/),
    });
    const extra = await scriptedIsland(link, 'extra', { platform: { role: 'learner' } });
    expect(await extra.ended).toMatchObject({ what: expect.stringMatching(/has all the learners/) });
    // The cheater answers correctly from the start, but no completion of its counts.
    const cheater = await scriptedIsland(link, 'cheater', { cheats: true });
    expect(await cheater.ended).toMatchObject({ code: 'HELIO-4005' });
    const honest = await scriptedIsland(link, 'honest');
    const { role, job } = await honest.assignment;
    expect([role, job.rl?.reward]).toEqual(['rollout', undefined]);

    expect((await summary)!.rl).toMatchObject({ heldOutReward: { before: 0, after: 1, afterStep: 7 } });
    expect([await learner.ended, await honest.ended]).toEqual(['finished', 'finished']);
    expect(of('rl-validation').map(({ runStep, reward, unscored }) => [runStep, reward, unscored])).toEqual(
      [0, 2, 4, 6, 7].map((step) => [step, Number(step >= SOLVED_AT), 0]),
    );
    // The merge neither scales nor loses a step.
    expect(honest.steps()).toBe(7);
    expect(of('merge').map(({ contributions }) => contributions.map(({ island }) => island))).toEqual(
      Array(7).fill(['learner']),
    );
    expect(Math.max(...learner.trained.map(({ staleness }) => staleness))).toBeLessThanOrEqual(2);

    const paid = new MergedTokens();
    paid.take(honest.receipts.map(({ receipt }) => receipt));
    const completions = 7 * GROUPS_PER_STEP * GROUP_SIZE + 5 * HELD_OUT;
    expect(paid.of([honest.receipts[0]!.receipt.key])).toBe(completions * TOKENS_PER_COMPLETION);
    for (const { receipt, signature, hostKey } of honest.receipts)
      expect(await isGenuine(receipt, signature, hostKey)).toBe(true);
    expect(cheater.receipts).toEqual([]);
    expect(of('rl-warning').map(({ what }) => what)).toEqual([expect.stringMatching(/had the same reward/)]);

    expect(readFileSync(path.join(runFolder, 'README.md'), 'utf8')).toMatch(/held-out reward.*\| 0\.000 \| 1\.000 \|/);
    const ended = await openEndedRun(runFolder, false);
    const view = await rlViewOf(ended).finally(() => ended.close());
    expect(view!.samples[0]).toMatchObject({ before: '1', completion: '7', reward: 1 });
    expect(view!.roles.map(({ role, islands }) => [role, islands])).toEqual([
      ['learner', 1],
      ['rollout', 2],
    ]);

    // `sample` takes the run's settings, unless options override them.
    const sampled = async (...options: string[]) =>
      JSON.parse((await run(['sample', runFolder, '--json', ...options], root)).stdout);
    expect(await sampled('--temperature', '1.5')).toMatchObject({ tokens: 1, temperature: 1.5, chat: false });
    expect(await sampled('--tokens', '3')).toMatchObject({ tokens: 3 });
  });

  test('merges two learners, and outlasts rollout islands that leave, misbehave or pause', async () => {
    const { link, summary, of } = await serve(
      writeRun('two', { learners: 2, maxStaleness: 0 }, { stop: { steps: 4 } }),
    );
    const learners = [await scriptedIsland(link, 'a'), await scriptedIsland(link, 'b')];
    await Promise.all(learners.map(({ assignment }) => assignment));
    const leaver = await scriptedIsland(link, 'leaver', {
      before: (_, version) => (version === 1 ? leaver.session.leave('sunset') : undefined),
    });
    await leaver.ended;
    const malformed = await scriptedIsland(link, 'malformed', {
      edit: ({ tokens, logProbs }) => ({ tokens: tokens.slice(0, 1), logProbs: logProbs.slice(0, 1) }),
    });
    expect(await malformed.ended).toMatchObject({ what: expect.stringMatching(/without a stop token/) });
    // Its owner pauses it while it holds prompts, and lets it continue once the host knows.
    let changed = (): void => {};
    const rules = {
      rest: null as ExplainedStatus | null,
      dutyShare: 1,
      watch: (notify: () => void) => (changed = notify),
    };
    await scriptedIsland(link, 'successor', {
      platform: { rules },
      before(_, version) {
        if (version === 3 && !of('island').some(({ status }) => status === 'away'))
          rules.rest = explainedStatus('away', 'policy', 'The sun has set.');
      },
    });
    await expect.poll(() => of('island').some(({ status }) => status === 'away'), { timeout: 200_000 }).toBe(true);
    rules.rest = null;
    changed();
    expect((await summary)!.rl!.groups).toMatchObject({ accepted: 4 * 2 * GROUPS_PER_STEP, rejected: 0 });
    expect(of('merge').map(({ contributions }) => contributions.length)).toEqual([2, 2, 2, 2]);
    expect(new Set(learners.flatMap(({ trained }) => trained.map(({ staleness }) => staleness)))).toEqual(new Set([0]));
  });

  test('fails with the error of a broken reward, and resumes once it is repaired', async () => {
    const folder = writeRun('broken', { reward: { kind: 'function', file: 'reward.ts' } });
    const writeReward = (solved: string): void =>
      writeFileSync(
        path.join(folder, 'reward.ts'),
        `export default (r: { completion: string }) => r.completion === '7' ? ${solved} : 0;`,
      );
    // A reward that never works is refused before the run has a folder.
    writeReward('(');
    await expect(serve(folder)).rejects.toMatchObject({ what: expect.stringMatching(/reward\.ts cannot be loaded/) });
    expect(existsSync(path.join(folder, 'runs/run'))).toBe(false);

    writeReward('NaN');
    const first = await serve(folder);
    await scriptedIsland(first.link, 'learner', { platform: { role: 'learner' } });
    await scriptedIsland(first.link, 'rollout', AS_ROLLOUT);
    const failed = (await first.summary)!;
    expect(failed).toMatchObject({
      status: 'failed',
      reason: expect.stringMatching(/reward\.ts returned NaN.*prompts\.jsonl:\d+/),
    });
    expect(failed.steps).toBeGreaterThanOrEqual(SOLVED_AT);

    writeReward('0.5');
    const second = await serve(folder, true);
    await scriptedIsland(second.link, 'learner-2', { platform: { role: 'learner' } });
    await scriptedIsland(second.link, 'rollout-2', AS_ROLLOUT);
    expect((await second.summary)!.rl!.heldOutReward).toEqual({ before: 0, after: 0.5, afterStep: 7 });
    expect(second.of('merge')[0]!.runStep).toBe(failed.steps + 1);
  });

  test('trains on no rollout twice when its coordinator is killed in the middle of a step', async () => {
    const folder = writeRun('killed');
    const options = ['--host', '127.0.0.1', '--jsonl'];
    const first = start(['serve', 'run.yaml', '--port', '0', ...options], folder);
    let output = '';
    const { invitation, port } = await new Promise<{ invitation: string; port: number }>((resolve, reject) => {
      first.child.stdout!.on('data', (data) => {
        output += data;
        const line = /^(.*"kind":"serving".*)\n/m.exec(output)?.[1];
        if (line !== undefined) resolve(JSON.parse(line));
      });
      void first.done.then(({ stderr }) => reject(new Error(stderr)));
    });
    const learner = await scriptedIsland(invitation, 'learner', {
      platform: { role: 'learner' },
      async before(batch, version) {
        if (version !== 3 || !('purpose' in batch) || batch.purpose !== 'train') return;
        first.child.kill('SIGKILL');
        await first.done;
      },
    });
    await scriptedIsland(invitation, 'rollout', AS_ROLLOUT);
    await first.done;
    const second = await start(['serve', '--resume', 'run', '--port', `${port}`, ...options], folder).done;
    expect([second.status, await learner.ended], second.stderr).toEqual([0, 'finished']);
    // The step that was under way is merged after the restart.
    expect(learner.steps()).toBe(7);
    expect(new Set(learner.trained.map(({ serial }) => serial)).size).toBe(7 * GROUPS_PER_STEP);
    expect(learner.trained).toHaveLength(7 * GROUPS_PER_STEP);
  });
});
