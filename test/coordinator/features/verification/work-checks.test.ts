import { afterEach, expect, it } from 'vitest';
import { checkMethodOf, type SubmittedWork, type WorkChecks } from '../../../../src/coordinator/server/work-checks.ts';
import { sketchOf } from '../../../../src/outer/sketch.ts';
import { decodeFloats } from '../../../../src/protocol/frame.ts';
import { contentHash } from '../../../../src/protocol/hash.ts';
import { newIdentity } from '../../../../src/protocol/identity.ts';
import { workText } from '../../../../src/protocol/work.ts';
import { type Hosted, hosted, Puppet } from '../../hosted.ts';

let run: Hosted | undefined;
let attic: Puppet | undefined;
afterEach(async () => {
  attic?.close();
  await run?.close();
  run = undefined;
});

const MOMENTS = Uint8Array.of(1, 2, 3, 4);
const OWN = [1, 2, 3, 4, 5, 6];

/** Joins an island under verification, and waits until it is pulled. */
async function asked(change: Partial<WorkChecks> = {}) {
  const seen = Promise.withResolvers<SubmittedWork>();
  const checks: WorkChecks = {
    isChecked: (invitation): invitation is string => invitation === 'i',
    picks: () => true,
    check: seen.resolve,
    ...change,
  };
  run = await hosted({ checks });
  const identity = await newIdentity();
  attic = new Puppet(run.server.port, 'attic', identity);
  await attic.untilPulled(run.invite());
  const hash = await contentHash(new Uint8Array(Float32Array.from(OWN).buffer));
  const sketch = sketchOf(new Float32Array(6), Float32Array.from(OWN));
  const said = { place: 0, moments: await contentHash(MOMENTS), sketch };
  const work = { ...said, signature: await identity.sign(workText(hash, said)) };
  return { attic, work, server: run.server, records: run.records, checked: seen.promise };
}

it('a check receives the round’s starting model, the update, and the island’s optimizer state', async () => {
  const { attic, work, checked } = await asked();
  expect(await attic.hears('welcome')).toMatchObject({ checked: true });
  await attic.contribute(OWN, { work });
  const handedIn = await checked;
  expect(handedIn).toMatchObject({ island: 'attic', version: 0, runStep: 0, steps: 5, tokens: 50, work });
  expect([...decodeFloats((await handedIn.parameters).payload)]).toEqual([0, 0, 0, 0, 0, 0]);
  expect([...decodeFloats(handedIn.update.payload)]).toEqual(OWN);
  // The merge does not wait for the check.
  await attic.hears('receipt');
  const shown = handedIn.moments();
  expect(await attic.hears('show-moments')).toMatchObject({ hash: work.moments });
  await attic.show(Uint8Array.of(9));
  await attic.show(MOMENTS);
  expect(await shown).toEqual(MOMENTS);
});

it('an island whose work is refuted is banned at once', async () => {
  const { attic, work, checked, records } = await asked();
  await attic.contribute(OWN, { work });
  (await checked).refute('its steps lead elsewhere');
  await attic.until(() => attic.closed);
  expect(records).toContainEqual({
    kind: 'offence',
    island: 'attic',
    reason: 'its steps lead elsewhere',
    offences: 1,
    banned: true,
  });
});

it('an update that cannot be verified is not merged, and so not paid', async () => {
  const { attic } = await asked();
  await attic.contribute(OWN);
  await attic.until(() => attic.closed);
  expect(attic.told.at(-1)).toMatchObject({ kind: 'standing', reason: 'contribution-left-out' });
});

it('an update without steps needs no work commitment', async () => {
  const { attic, server } = await asked();
  await attic.contribute(OWN, { steps: 0, tokens: 0 }, true);
  await expect.poll(() => server.state.fragments[0]!.stage.kind).toBe('open');
  expect([attic.closed, server.state.merges]).toEqual([false, 0]);
});

it.each([
  ['a round too long to recompute', { steps: 1e9, tokens: 1 }],
  ['an update in a lossier codec than the run’s', { form: 'update', codec: 'sign' }],
])('%s is not merged', async (_, change) => {
  const { attic, work, server } = await asked();
  await attic.contribute(OWN, { work, ...change }, true);
  await attic.until(() => attic.closed);
  expect(attic.told.at(-1)).toMatchObject({ kind: 'standing', reason: 'contribution-left-out' });
  expect(server.state.merges).toBe(0);
});

it('a work commitment must be signed', async () => {
  const { attic, work } = await asked();
  await attic.contribute(OWN, { work: { ...work, place: 5 } });
  expect(await attic.hears('refused')).toMatchObject({ code: 'HELIO-4008' });
});

it('a request to a disconnected island fails, and unrequested optimizer state is ignored', async () => {
  const { attic, work, checked, server } = await asked();
  await attic.show(MOMENTS);
  await attic.contribute(OWN, { work });
  const shown = (await checked).moments();
  attic.close();
  expect(await shown).toBe('cut-off');
  expect(server.state.banned.size).toBe(0);
});

it.each([
  { requiresSteps: true, capabilities: [], earlier: undefined, answer: 'refused' },
  { requiresSteps: true, capabilities: [], earlier: 'rounds', answer: 'welcome' },
  { requiresSteps: true, capabilities: ['step-checks'], earlier: undefined, answer: 'welcome' },
  { requiresSteps: false, capabilities: [], earlier: undefined, answer: 'welcome' },
] as const)(
  'admits a rented island by its step checks: %j',
  async ({ requiresSteps, capabilities, earlier, answer }) => {
    const identity = await newIdentity();
    const steps = { attach() {}, onJoined() {}, onLeft() {}, onPlace() {} };
    const methodOf = (key: string) => (key === identity.publicKey ? earlier : undefined);
    run = await hosted({ checks: { isChecked: () => true, steps, requiresSteps, methodOf } as unknown as WorkChecks });
    attic = new Puppet(run.server.port, 'attic', identity);
    await attic.hello(run.invite(), { capabilities });
    expect(JSON.stringify(await attic.hears(answer)).includes('requires step checks')).toBe(answer === 'refused');
  },
);

it.each([
  { run: {}, capabilities: ['step-checks'], method: 'steps' },
  { run: {}, capabilities: [], method: 'rounds' },
  { run: { canRepeatRounds: false }, capabilities: [], method: 'none' },
  { run: { canRepeatRounds: false, requiresSteps: true }, capabilities: [], method: 'steps' },
  { run: { canRepeatRounds: false, methodOf: () => 'steps' }, capabilities: [], method: 'steps' },
])('an island with $capabilities in a run with $run is verified by $method', ({ run, capabilities, method }) => {
  const checks = { isChecked: (invitation: string) => invitation === 'i', steps: {}, ...run } as unknown as WorkChecks;
  expect(checkMethodOf(checks, { key: 'k', capabilities }, 'i')).toBe(method);
  expect(checkMethodOf(checks, { key: 'k', capabilities }, 'unpaid')).toBe('none');
});
