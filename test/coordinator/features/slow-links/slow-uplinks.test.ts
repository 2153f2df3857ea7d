import { describe, expect, it } from 'vitest';
import { simulateWorld } from '../../../../src/api/simulate/simulation.ts';
import type { SimulatedIsland } from '../../../../src/api/simulate/world/description.ts';
import type { RunRecord } from '../../../../src/coordinator/core/events.ts';
import { encodeNumbers } from '../../../../src/exchange/outer/codecs/numbers.ts';
import type { OuterSettings } from '../../../../src/exchange/outer/settings.ts';
import { STRATEGIES } from '../../../../src/exchange/outer/strategies.ts';
import type { NumberCodecName } from '../../../../src/exchange/protocol/codec-names.ts';
import { contentHash } from '../../../../src/exchange/protocol/hash.ts';
import { updateText } from '../../../../src/exchange/protocol/identity.ts';
import { type CoordinatorMessage, NO_PROGRESS } from '../../../../src/exchange/protocol/messages.ts';
import { FIRST_UPDATE, hosted, Puppet, RUN } from '../../hosted.ts';

const SHAPE = { islands: 4, steps: 600, inner: 'muon' } as const;

/** Four islands with half-second steps; the last has this uplink bandwidth. */
function world(outer: OuterSettings, upBitsPerS: number, others = 50e6) {
  const ways: (RunRecord & { readonly kind: 'link' })[] = [];
  const island = (name: string, up: number): SimulatedIsland => ({
    name,
    stepMs: 500,
    upBitsPerS: up,
    downBitsPerS: 50e6,
    roundTripMs: 30,
  });
  const { islands, endedMs, status } = simulateWorld(
    {
      run: { outer, steps: SHAPE.steps, parameters: 3.4e6, tokensPerStep: 1, leaseMs: 15_000 },
      host: { upBitsPerS: 1e9, downBitsPerS: 1e9 },
      islands: [...['a', 'b', 'c'].map((name) => island(name, others)), island('thin', upBitsPerS)],
    },
    { witness: { recorded: (record) => void (record.kind === 'link' && ways.push(record)), lived() {}, used() {} } },
  );
  return { status, endedS: endedMs / 1_000, merged: islands.at(-1)!.mergedTokens, ways: ways.map(({ thin }) => thin) };
}

describe.each([
  ['rounds', STRATEGIES.auto(SHAPE)],
  ['decoupled', STRATEGIES.decoupled(SHAPE)],
])('an island with a slow uplink, in %s', (_, outer) => {
  const usual = world(outer, 50e6);

  it.each([5e6, 2e6, 1e6, 200e3])('is merged without delaying the others, at %i bit/s', (upBitsPerS) => {
    const { status, endedS, merged, ways } = world(outer, upBitsPerS);
    expect(status).toBe('finished');
    // The duration of the first upload is not known in advance.
    expect(endedS).toBeLessThan(1.15 * usual.endedS);
    expect(merged).toBeGreaterThan(0.05 * SHAPE.steps);
    // The upload plan settles in the first rounds.
    expect(ways.length).toBeLessThanOrEqual(6);
  });

  it('keeps the default plan on a fast link', () => expect(usual.ways).toEqual([]));
});

it('all islands keep the default plan when links are equally slow', () => {
  expect(world(STRATEGIES.auto(SHAPE), 1e6, 1e6).ways).toEqual([]);
});

it('over a real connection, only a slow island that supports it gets a fallback codec, and other codecs are refused', async () => {
  const upCodecs = [
    { codec: 'int4', bytes: [7] },
    { codec: 'int2', bytes: [6] },
  ] as const;
  const { server, invite, close } = await hosted(
    {},
    { islands: 3, outer: { upCodec: 'int4', graceS: 0 }, rest: { upCodecs, evaluation: { everyMerges: 9, parts: 0 } } },
  );
  const islands = ['good', 'older', 'thin'].map((name) => new Puppet(server.port, name));
  const [good, older, thin] = islands as [Puppet, Puppet, Puppet];
  const invitation = invite();
  await Promise.all([
    good.hello(invitation, { capabilities: ['thin-link'] }),
    older.hello(invitation, { upBitsPerS: 10 }),
    thin.hello(invitation, { capabilities: ['thin-link'], upBitsPerS: 10 }),
  ]);
  const welcomes = await Promise.all(islands.map((island) => island.hears('welcome')));
  expect(welcomes.map(({ manifest }) => manifest.thriftyCodecs)).toEqual([['int2'], undefined, ['int2']]);
  for (const island of islands) island.say({ kind: 'ready', restored: null });
  await Promise.all(islands.map((island) => island.hears('start')));
  for (const island of islands) island.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
  const pulls = await Promise.all(islands.map((island) => island.hears('pull')));
  expect(pulls.map((pull) => pull.thin?.codec)).toEqual([undefined, undefined, 'int2']);
  await thin.contribute([1, 2, 3, 4, 5, 6], { form: 'update', codec: 'f32' }, true);
  await thin.until(() => thin.closed);
  expect(thin.told.at(-1)).toMatchObject({ kind: 'refused', code: 'HELIO-4004' });
  for (const island of islands) island.close();
  await close();
});

it('the codec follows a changing bandwidth cap in both directions', async () => {
  const upCodecs = [
    { codec: 'int4', bytes: [7] },
    { codec: 'int2', bytes: [6] },
  ] as const;
  const { server, invite, close } = await hosted(
    {},
    {
      islands: 2,
      outer: { upCodec: 'int4', quorum: 'all' },
      rest: { upCodecs, evaluation: { everyMerges: 9, parts: 0 } },
    },
  );
  const [good, capped] = ['good', 'capped'].map((name) => new Puppet(server.port, name)) as [Puppet, Puppet];
  const both = [good, capped];
  const invitation = invite();
  await Promise.all(both.map((island) => island.hello(invitation, { capabilities: ['thin-link'] })));
  await Promise.all(both.map((island) => island.hears('welcome')));
  for (const island of both) island.say({ kind: 'ready', restored: null });
  await Promise.all(both.map((island) => island.hears('start')));

  const thinWhenPulled = async (version: number, cap: { readonly upBitsPerS?: number }) => {
    capped.say({ kind: 'progress', ...NO_PROGRESS, ...cap });
    for (const island of both) island.say({ kind: 'due', fragment: 0, version, slackMs: 0 });
    const pull = () => capped.told.find((each) => each.kind === 'pull' && each.version === version);
    await capped.until(() => pull() !== undefined);
    return (pull() as Pull).thin?.codec;
  };
  expect(await thinWhenPulled(0, { upBitsPerS: 50 })).toBe('int2');
  await Promise.all([handIn(good, 'int4'), handIn(capped, 'int2')]);
  await capped.until(() => capped.told.some((each) => each.kind === 'place' && each.version === 1));
  expect(await thinWhenPulled(1, {})).toBeUndefined();
  for (const island of both) island.close();
  await close();
});

type Pull = CoordinatorMessage & { readonly kind: 'pull' };

async function handIn(island: Puppet, codec: NumberCodecName): Promise<void> {
  const payload = encodeNumbers(codec, Float32Array.of(1, 2, 3, 4, 5, 6));
  const update = { ...FIRST_UPDATE, form: 'update', codec } as const;
  const text = updateText(RUN, update, await contentHash(payload));
  await island.transfer({ ...update, signature: await (await island.identity).sign(text) }, payload);
}
