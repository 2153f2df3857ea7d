import { beforeAll, describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { contextOf } from '../../src/exchange/privacy/secure-sum/committee.ts';
import { type Identity, newIdentity, updateText } from '../../src/exchange/protocol/identity.ts';
import {
  type Contributor,
  maskingKeyText,
  type Sum,
  unmaskText,
  type Witness,
} from '../../src/exchange/protocol/secure-sum.ts';
import { maskContext, SecAggClient } from '../../src/island/features/secagg/client.ts';

/** An island's responses to a coordinator that tries to see individual updates. */

const RUN = 'ward-1';
const { outer } = resolveJob(
  parseRunFile('data: a\nouter: { strategy: fedavg, innerSteps: 100, secureAggregation: {} }', 'f'),
  'f',
);
const WORK = { fragment: 0, round: 1, steps: 5, tokens: 50, model: 'the model' };

interface Ward {
  readonly identity: Identity;
  readonly site: SecAggClient;
}

let host: Identity;
let wards: readonly Ward[];
let sum: Sum;
beforeAll(async () => {
  host = await newIdentity();
});

/** Islands that have just started. */
async function begin(count = 4): Promise<void> {
  const identities = await Promise.all(Array.from({ length: count }, newIdentity));
  wards = identities.map((identity, i) => ({ identity, site: new SecAggClient(`ward-${i}`, identity) }));
  sum = {
    session: '0-1',
    sites: await Promise.all(
      wards.map(async ({ identity, site }, i) => ({
        island: `ward-${i}`,
        key: identity.publicKey,
        ...(await site.maskingKey(RUN)),
      })),
    ),
    wholeWeight: 100,
  };
}

const mask = (change: Partial<Sum> = {}, round = 1) =>
  wards[0]!.site.mask(RUN, outer, 0, { ...sum, ...change }, { ...WORK, round });

describe('an island that is asked for a masked update', () => {
  beforeAll(() => begin());

  it('is weighted by its fraction of a full round', async () => {
    expect((await mask()).hiding).toMatchObject({ weight: 0.5, sites: 4 });
  });
  it('leaves if there are fewer sites than the run requires', async () => {
    await expect(mask({ sites: sum.sites.slice(0, 2) })).rejects.toThrow(/for a sum with 1 other islands.*at least 2/);
  });
  it('leaves if one island is listed twice', async () => {
    await expect(mask({ sites: [sum.sites[0]!, sum.sites[1]!, sum.sites[1]!] })).rejects.toMatchObject({
      code: 'HELIO-4011',
    });
  });
  it('says what to do if sites share a state folder', async () => {
    const sites = sum.sites.map((site) => ({ ...site, key: sum.sites[0]!.key }));
    await expect(mask({ sites })).rejects.toThrow(/Several sites have this site's key/);
  });
  it('leaves if a masking key is forged', async () => {
    const made = {
      ...sum.sites[1]!,
      masking: (await new SecAggClient('x', host).maskingKey(RUN)).masking,
      signature: 'A'.repeat(86),
    };
    await expect(mask({ sites: [sum.sites[0]!, made, sum.sites[2]!] })).rejects.toThrow(/ward-1 has not signed/);
  });
  it('leaves if a previously verified key is replaced', async () => {
    await mask();
    const { masking } = await new SecAggClient('x', host).maskingKey(RUN);
    const [own, ...others] = sum.sites;
    await expect(mask({ sites: [own!, { ...others[0]!, masking }, others[1]!] })).rejects.toThrow(
      /ward-1 has not signed/,
    );
  });
  it('leaves if two islands share a masking key', async () => {
    const { masking } = sum.sites[1]!;
    const signature = await host.sign(maskingKeyText(RUN, 'twin', masking));
    const twin = { island: 'twin', key: host.publicKey, masking, signature };
    await expect(mask({ sites: [...sum.sites, twin] })).rejects.toMatchObject({ code: 'HELIO-4011' });
  });
  it('leaves if its weight would be negligible', async () => {
    await expect(mask({ wholeWeight: 1e9 })).rejects.toThrow(/a full round to 1000000000, which makes .* negligible/);
  });
  it('has masks that do not cancel if the sites were given different example weights', async () => {
    const sums = [{}, { wholeExamples: 10 }, { wholeExamples: 80 }, { clipScale: 10 }];
    const masks = await Promise.all(sums.map(async (each) => (await mask(each)).hiding.masks.at(-1)));
    expect((await mask()).hiding.masks.at(-1)).toEqual(masks[0]);
    expect(new Set(masks.map((each) => JSON.stringify(each))).size).toBe(sums.length);
  });
  it('rotates its masking key after each sum, and discards the old one', async () => {
    await begin();
    const { site, identity } = wards[0]!;
    const before = sum;
    const renewed = { island: 'ward-0', key: identity.publicKey, ...(await site.renewMaskingKey(RUN)) };
    // The coordinator may not have received the new key yet.
    await expect(mask()).resolves.toBeDefined();
    sum = { ...sum, sites: [renewed, ...sum.sites.slice(1)] };
    await expect(mask()).resolves.toBeDefined();
    await expect(mask(before)).rejects.toThrow(/does not include this island/);
    await begin();
  });
  it('leaves if it is not among the sites', async () => {
    await expect(mask({ sites: sum.sites.slice(1) })).rejects.toThrow(/does not include this island/);
  });
});

it('leaves before exceeding its privacy budget, whatever the coordinator counts', async () => {
  await begin();
  // Four sums with noise 2 cost ε 4.73. A repeated round is counted once.
  const noisy = { ...outer, differentialPrivacy: { epsilon: 5, delta: 1e-5, clip: 1, noise: 2 } };
  const handIn = (round: number) => wards[0]!.site.mask(RUN, noisy, 0, sum, { ...WORK, round });
  for (const round of [1, 2, 2, 3, 4]) await handIn(round);
  await expect(handIn(5)).rejects.toThrow(/update 5, which would exceed the privacy budget of ε 5/);
});

/** The signed unmask request for these contributors. */
const question = async (contributors: readonly Contributor[], signer = host, { session } = sum) => ({
  fragment: 0,
  session,
  contributors: [...contributors],
  signature: await signer.sign(unmaskText(RUN, 0, session, contributors)),
});

/** The shares that these contributors send to ward 0 as a committee member. */
function handedInBy(contributors: readonly Contributor[], steps = [5, 5, 5, 5], rule = outer) {
  const place = contextOf(RUN, 0, 0, sum).committee.indexOf(0);
  return Promise.all(
    contributors.map(async (who) => {
      const { site, identity } = wards[who.site]!;
      const { shares } = await site.mask(RUN, rule, 0, sum, { ...WORK, round: who.round });
      const work = { version: 0, steps: steps[who.site] ?? 5, tokens: 50 };
      const hash = 'ab'.repeat(32);
      const update = { fragment: 0, round: who.round, ...work, form: 'masked', codec: 'f32' };
      const signature = await identity.sign(updateText(RUN, update, hash));
      return { ...who, sealed: shares.sealed[place]!, work: { ...work, hash, signature } };
    }),
  );
}

/** Ward 0's response to an unmask request for these contributors. */
async function asked(
  contributors: readonly Contributor[],
  { signer = host, session = sum.session, steps = [5, 5, 5, 5], witnesses = [] as Witness[], rule = outer } = {},
  handedIn = handedInBy(contributors, steps, rule),
) {
  const message = { ...(await question(contributors, signer, { ...sum, session })), contributors: await handedIn };
  return wards[0]!.site.unmask(joined(), { kind: 'unmask', ...message, witnesses });
}
const joined = () => ({ run: RUN, hostKey: host.publicKey, outer });

describe('a member of the committee', () => {
  const all = [0, 1, 2].map((site) => ({ site, round: 1 }));

  it('responds once, and never unmasks the same round in another sum', async () => {
    await begin();
    expect(await asked(all)).toMatchObject([{ kind: 'unmasked', session: '0-1' }]);
    // The difference of the two sums would be the update of ward 0.
    sum = { ...sum, session: '0-2' };
    await expect(mask()).rejects.toThrow(/an update that it has already aggregated/);
    await mask({}, 2);
    expect(await asked([1, 2, 3].map((site) => ({ site, round: 1 })))).toEqual([]);
    expect(await asked([0, 1, 2].map((site) => ({ site, round: 2 })))).toHaveLength(1);
  });
  it('unmasks analytics values again only for the same set of sites', async () => {
    await begin();
    const question = { ...outer, secureAggregation: { ...outer.secureAggregation!, whole: true as const } };
    await asked(all, { rule: question });
    const again = (sites: readonly number[], round: number) => {
      sum = { ...sum, session: `0-${round}` };
      return asked(
        sites.map((site) => ({ site, round })),
        { rule: question },
      );
    };
    expect(await again([0, 1, 2], 2)).toHaveLength(1);
    await expect(again([0, 1, 2, 3], 3)).rejects.toThrow(/second sum of the same values over a different set/);
  });
  it('leaves if asked to unmask too few updates, or one twice', async () => {
    await begin();
    await mask();
    await expect(asked(all.slice(1))).rejects.toThrow(/unmasking of 2 updates, but the run requires at least 3/);
    await expect(asked([all[0]!, all[1]!, all[1]!])).rejects.toMatchObject({ code: 'HELIO-4011' });
  });
  it('leaves if the host signs two lists for one sum', async () => {
    await begin();
    await mask();
    await wards[0]!.site.witness(joined(), { kind: 'witness', ...(await question(all)) });
    await expect(asked([1, 2, 3].map((site) => ({ site, round: 1 })))).rejects.toThrow(
      /signed two different contributor lists/,
    );
  });
  it('does not respond if the other sites trained too little', async () => {
    await begin();
    expect(await asked(all, { steps: [80, 9, 80] })).toEqual([]);
    await begin();
    expect(await asked(all, { steps: [80, 10, 80] })).toHaveLength(1);
  });
  it('requires the host’s signature', async () => {
    await begin();
    await mask();
    await expect(asked(all, { signer: wards[3]!.identity })).rejects.toThrow(/without the host's signature/);
  });
  it('ignores sums that it did not contribute to', async () => {
    await begin();
    await mask();
    expect(await asked(all, { session: 'another' })).toEqual([]);
  });
});

describe('a committee of ten among eleven sites', () => {
  const all = Array.from({ length: 11 }, (_, site) => ({ site, round: 1 }));
  const witnessed = async ({ site }: Ward) => {
    await site.mask(RUN, outer, 0, sum, WORK);
    return site.witness(joined(), { kind: 'witness', ...(await question(all)) });
  };
  const signatures = async (of: readonly Ward[]): Promise<Witness[]> => {
    const answers = await Promise.all(of.map(witnessed));
    return answers.flatMap((answer, site) =>
      answer?.kind === 'witnessed' ? [{ site, signature: answer.signature }] : [],
    );
  };
  /** Finds a session in which ward 0 is a committee member. */
  const beginWithMember = async (): Promise<void> => {
    await begin(11);
    for (let i = 1; !contextOf(RUN, 0, 0, sum).committee.includes(0); i++) sum = { ...sum, session: `0-${i}` };
  };

  it('a member responds when more than three fifths of the sites have witnessed the list', async () => {
    await beginWithMember();
    const handedIn = handedInBy(all);
    await handedIn;
    const witnesses = await signatures(wards);
    expect(witnesses).toHaveLength(11);
    expect(await asked(all, { witnesses: witnesses.slice(0, 7) }, handedIn)).toHaveLength(1);
  });
  it('a member leaves if there are too few distinct witnesses', async () => {
    await beginWithMember();
    const handedIn = handedInBy(all);
    await handedIn;
    const six = (await signatures(wards)).slice(0, 6);
    await expect(asked(all, { witnesses: six }, handedIn)).rejects.toThrow(
      /with 6 witness signatures, but 7 are required/,
    );
    const forged = { site: 7, signature: six[0]!.signature };
    const more = [...six, six[0]!, forged];
    await expect(asked(all, { witnesses: more }, handedIn)).rejects.toThrow(/with 6 witness signatures/);
  });
  it('a site never witnesses the same round twice, even with another committee', async () => {
    await begin(11);
    expect(await witnessed(wards[5]!)).toBeDefined();
    sum = { ...sum, session: '0-2' };
    await wards[5]!.site.mask(RUN, outer, 0, sum, { ...WORK, round: 2 });
    expect(await wards[5]!.site.witness(joined(), { kind: 'witness', ...(await question(all)) })).toBeUndefined();
  });
});

it('the mask context differs with the run file, step, preprocessing and model', async () => {
  const given = { job: '{"inner":{"rate":0.1}}', runStep: 5, preparation: 'p', base: '', fragment: new Uint8Array(4) };
  const others = [
    {},
    { job: '{"inner":{"rate":0}}' },
    { runStep: 90 },
    { preparation: 'q' },
    { fragment: new Uint8Array(8) },
  ];
  const texts = await Promise.all(others.map((other) => maskContext({ ...given, ...other })));
  expect(new Set([...texts, await maskContext(given)]).size).toBe(5);
});
