import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { maxWaitMs } from '../../../../src/coordinator/features/hand-over/warm-start.ts';
import { explainedStatus } from '../../../../src/exchange/protocol/status.ts';
import { type Hosted, hosted, Puppet } from '../../hosted.ts';

const STATE = randomBytes(48);
const CURRENT = ['hand-over', 'warm-start'];

let run: Hosted;
let notices: string[];

async function ready(name: string, capabilities = CURRENT): Promise<Puppet> {
  const island = new Puppet(run.server.port, name);
  await island.hello(run.invite(), { capabilities });
  await island.hears('welcome');
  island.say({ kind: 'ready', restored: null });
  return island;
}

async function afterFirstMerge(capabilities = CURRENT): Promise<Puppet> {
  notices = [];
  const rest = { startsWarm: true, evaluation: { everyMerges: 1_000, parts: 0 } } as const;
  run = await hosted({ onNotice: (sentence) => notices.push(sentence) }, { leaseMs: 600_000, rest });
  onTestFinished(() => run.close());
  const island = await ready('attic', capabilities);
  await island.hears('start');
  island.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
  await island.hears('pull');
  await island.contribute([1, 2, 3, 4, 5, 6]);
  await expect.poll(() => run.records.map(({ kind }) => kind)).toContain('merge');
  return island;
}

const kindsOf = ({ told }: Puppet): readonly string[] => told.map(({ kind }) => kind);

it('uploads a state only when an island joins, and starts that island only when it has the state', async () => {
  const attic = await afterFirstMerge();
  expect(kindsOf(attic)).not.toContain('send-optimizer');
  const barn = await ready('barn');
  const { transfer } = await attic.hears('send-optimizer');
  // The round does not wait for the joining island.
  attic.say({ kind: 'due', fragment: 0, version: 1, slackMs: 0 });
  await attic.until(() => kindsOf(attic).filter((kind) => kind === 'pull').length === 2);
  expect(kindsOf(barn)).not.toContain('start');

  await attic.transfer({ kind: 'optimizer', transfer, index: 0, bytes: STATE.length }, STATE);
  await barn.hears('start');
  expect(await barn.hears('load-optimizer')).toMatchObject({ bytes: STATE.length });
  expect(barn.frames.some((frame) => frame.includes(STATE))).toBe(true);
  expect(notices).toEqual([]);
});

it.each([
  ['leaves', (attic: Puppet) => attic.close()],
  ['declines', (attic: Puppet, transfer: number) => attic.say({ kind: 'optimizer-failed', transfer, reason: 'no' })],
])('starts an island without a state if the other one %s, and tells the host', async (_, fail) => {
  const attic = await afterFirstMerge();
  const barn = await ready('barn');
  fail(attic, (await attic.hears('send-optimizer')).transfer);
  await barn.hears('start');
  expect(kindsOf(barn)).not.toContain('load-optimizer');
  expect(notices).toEqual([expect.stringMatching(/^barn starts with an empty optimizer state.*no other island/)]);
});

it.each([
  ['the training island', ['hand-over'], CURRENT],
  ['the joining island', CURRENT, []],
])('sends no state if %s runs an earlier version', async (_, first, second) => {
  const attic = await afterFirstMerge(first);
  const barn = await ready('barn', second);
  await barn.hears('start');
  expect([...kindsOf(attic), ...kindsOf(barn)].filter((kind) => kind.endsWith('-optimizer'))).toEqual([]);
  expect(notices).toHaveLength(1);
});

it('keeps the order of the messages of an island that pauses while it waits', async () => {
  await afterFirstMerge();
  const barn = await ready('barn');
  barn.say({ kind: 'standing', ...explainedStatus('away', 'no-sun', 'The sun has set.') });
  const statuses = () =>
    run.records.flatMap((each) => (each.kind === 'island' && each.island === 'barn' ? each.status : []));
  await expect.poll(statuses).toEqual(['joining', 'training', 'away']);
});

it('waits a twentieth of a planned run, as a delay that a timer accepts', () => {
  const waitOf = (rounds: number) => maxWaitMs({ schedule: { plan: { rounds, roundMs: 20_000.123 } } });
  expect([1, 100, 1e6].map(waitOf)).toEqual([15_000, 100_001, 300_000]);
});
