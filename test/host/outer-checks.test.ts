import { describe, expect, it } from 'vitest';
import { checkContinued, checkOuter, outerNotices } from '../../src/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import { STRATEGY_NAMES } from '../../src/protocol/run-file/outer-names.ts';

const job = (outer: string, more = 'stop: { steps: 2000 }') =>
  resolveJob(parseRunFile(`data: a\nouter: { ${outer} }\n${more}`, 'f'), 'f');

/** Some strategies are made for one inner optimizer. */
const innerFor = (strategy: string): string =>
  `stop: { steps: 2000 }\ninner: { optimizer: ${{ muloco: 'muon', scaffold: 'sgd' }[strategy] ?? 'adamw'} }`;

describe('outer settings that do not fit', () => {
  it.each([
    ['upCodec: top-1/64+int4, errorFeedback: false', /that is never sent/],
    ['quorum: 5', /quorum 5 is more than the 4 islands/],
    ['innerSteps: 10, overlapSteps: 10', /overlapSteps 10 is no less than outer\.innerSteps 10/],
    ['innerSteps: 3, fragments: 4', /fragments 4 is more than outer\.innerSteps 3/],
    ['localShare: 0.5', /localShare 0\.5 mixes in .*outer\.overlapSteps is 0/],
    ['oneStepDelay: true', /maxStaleness 0 leaves those out/],
    ['oneStepDelay: true, maxStaleness: 1, pull: due', /oneStepDelay is for rounds together/],
    ['oneStepDelay: true, maxStaleness: 1, localShare: 0.5, overlapSteps: 2', /nothing is taken on arrival/],
    ['carryOver: true, localShare: 0.5, overlapSteps: 2', /carryOver keeps all .*localShare 0\.5 a share/],
    ['carryOver: true, oneStepDelay: true, maxStaleness: 1', /carryOver is about what is taken on arrival/],
    ['oneStepDelay: true, maxStaleness: 1, exactOverlap: true', /exactOverlap says when .*oneStepDelay/],
    ['exactOverlap: true, pull: due', /a timetable for islands that train side by side/],
    ['momentumPeriod: 4', /momentumPeriod 4 is delayed Nesterov's/],
    ['secureAggregation: {}, averaging: median', /averaging median compares the updates of single islands/],
    ['secureAggregation: {}, averaging: krum', /averaging krum compares/],
    ['secureAggregation: {}, upCodec: int4', /upCodec int4 has a scale for each island/],
    ['secureAggregation: {}, upCodec: top-1/64+int4', /upCodec top-1\/64\+int4/],
    ['secureAggregation: {}, strategy: async', /pull due merges islands one by one/],
    ['differentialPrivacy: { epsilon: 8 }', /hides nothing but their sum/],
    ['strategy: streaming, secureAggregation: {}', /outer\.fragments 4 they do not: a host could single one out/],
    ['strategy: dilocox, secureAggregation: {}', /outer\.maxStaleness 1 they do not/],
    [
      'secureAggregation: {}, differentialPrivacy: { epsilon: 1, noise: 1 }',
      /noise 1 spends ε 4\.73 with the first merge/,
    ],
    ['secureAggregation: { minSites: 5 }', /is for 5 to 2000 islands, and there are 4/],
    ['secureAggregation: {}, siteWeights: { north: 9 }', /9 times apart/],
    [
      'secureAggregation: {}, differentialPrivacy: { epsilon: 8 }, siteWeights: { north: 2 }',
      /all islands count alike/,
    ],
    ['topology: butterfly, averaging: median', /averaging median compares whole updates/],
    ['topology: butterfly, strategy: sparseloco', /upCodec top-1\/64\+int4 leaves numbers out/],
    ['topology: butterfly, secureAggregation: {}', /islands show them to each other/],
    ['sampling: { sites: 9 }', /sampling\.sites 9 is more than the 4 islands/],
    ['sampling: { sites: 2 }, strategy: async', /after which others train, and outer\.pull due is not/],
    ['sampling: { share: 0.5 }, strategy: decoupled', /outer\.fragments 4 is not/],
    ['sampling: { sites: 2 }, overlapSteps: 2', /outer\.overlapSteps 2 is not/],
    ['sampling: { sites: 2, by: weight }', /picks islands by outer\.siteWeights, and there are none/],
    ['sampling: { share: 0.5 }, secureAggregation: {}', /share 0\.5 lets 2 islands train a round, and .*minSites is 3/],
  ])('%s is refused', (outer, message) => {
    expect(() => checkOuter(job(outer))).toThrow(message);
  });

  it('a share for every island is for no more than 128', () => {
    const outer = 'secureAggregation: { committee: all }';
    const of = (islands: number) => job(outer, `islands: ${islands}\nstop: { steps: 2000 }`);
    expect(() => checkOuter(of(128))).not.toThrow();
    expect(() => checkOuter(of(129))).toThrow(/with committee all is for 3 to 128 islands, and there are 129/);
  });

  it('noise that a site may use up, where others hide behind it, is refused', () => {
    const inner = 'inner: { differentialPrivacy: { epsilon: 4, noise: 2 } }\nstop: { steps: 2000 }';
    expect(() => checkOuter(job('secureAggregation: {}', inner))).toThrow(/one that trains no more hides no update/);
  });

  it('Muon’s strategy with another inner optimizer is refused', () => {
    expect(() => checkOuter(job('strategy: muloco', 'inner: { optimizer: adamw }'))).toThrow(/muloco has Muon inside/);
  });

  it.each(STRATEGY_NAMES)('%s fits by itself', (strategy) => {
    const inner = innerFor(strategy);
    expect(() => checkOuter(job(`strategy: ${strategy}`, inner))).not.toThrow();
    expect(outerNotices(job(`strategy: ${strategy}`, inner)).filter((n) => !n.includes('no multiple'))).toEqual([]);
  });
});

it.each(STRATEGY_NAMES.filter((name) => !['async', 'fedbuff', 'streaming', 'decoupled', 'dilocox'].includes(name)))(
  '%s fits to secure aggregation',
  (strategy) => {
    const inner = innerFor(strategy);
    expect(() => checkOuter(job(`strategy: ${strategy}, secureAggregation: {}`, inner))).not.toThrow();
  },
);

describe('what is rounded, and what is known to end badly', () => {
  it.each([
    ['innerSteps: 30', /the last round has only 20 steps/],
    ['innerSteps: 5000', /merged once, at the last step/],
    ['innerSteps: 10, fragments: 4', /fragments are due at steps 3, 5, 8, 10 of a round/],
    ['strategy: diloco', /momentum 0\.9 is the papers', who have AdamW inside; with Muon inside it overshoots/],
    ['upCodec: top-1/64+int4, momentum: 0.7', /momentum 0\.7 runs on without what top-1\/64\+int4 holds back/],
    ['strategy: async, downCodec: int8', /downCodec int8 carries differences.*come back whole, in f32/],
    ['innerSteps: 10, averaging: krum', /promises to survive 1 of more than 4 islands, and there are 4/],
  ])('%s is said aloud', (outer, message) => {
    expect(outerNotices(job(outer)).join(' ')).toMatch(message);
  });

  it('nothing is said of what fits', () => {
    expect(outerNotices(job('innerSteps: 20, fragments: 4'))).toEqual([]);
  });
});

describe('the default', () => {
  const outer = (steps: number, inner = '{}') => job('', `stop: { steps: ${steps} }\ninner: ${inner}`).outer;

  it('merges more seldom the longer the run, and half as often in four bits as in two', () => {
    const lengths = [100, 400, 1600, 40_000, 1_000_000];
    const inFourBits = (steps: number) => job('upCodec: int4', `stop: { steps: ${steps} }`).outer;
    expect(lengths.map((steps) => outer(steps).innerSteps)).toEqual([5, 5, 10, 50, 100]);
    expect(lengths.map((steps) => inFourBits(steps).innerSteps)).toEqual([10, 10, 20, 100, 100]);
    expect(inFourBits(400)).toMatchObject({ rate: 0.8, momentum: 0.7, downCodec: 'int4', startSteps: 0 });
    expect(outer(3).innerSteps).toBe(3);
  });

  it.each([
    ['sign', 0.9, 0.3],
    ['top-1/64+int4', 1, 0],
    ['low-rank-8+int4', 1, 0],
    ['int2', 0.8, 0.7],
  ])('has the momentum that %s bears, whichever way it goes', (codec, rate, momentum) => {
    for (const way of ['upCodec', 'downCodec'])
      expect(job(`${way}: ${codec}`).outer).toMatchObject({ rate, momentum, [way]: codec });
    expect(job(`upCodec: ${codec}, momentum: 0.1`).outer.momentum).toBe(0.1);
  });

  it('takes a longer outer step with less momentum where a run is a few long rounds', () => {
    const inRoundsOf = (innerSteps: number) => job(`innerSteps: ${innerSteps}, upCodec: int4`).outer;
    expect(inRoundsOf(50)).toMatchObject({ rate: 0.8, momentum: 0.7 });
    expect(inRoundsOf(100)).toMatchObject({ rate: 0.95, momentum: 0.6 });
    expect(inRoundsOf(200)).toMatchObject({ innerSteps: 200, rate: 1, momentum: 0.5 });
    expect(inRoundsOf(1000)).toMatchObject({ rate: 0.85, momentum: 0.3 });
  });

  it('with another inner optimizer than Muon merges twice as often, and with less momentum', () => {
    expect(outer(400, '{ optimizer: adamw }')).toMatchObject({ innerSteps: 5, rate: 0.9, momentum: 0.3 });
    expect(outer(1600, '{ optimizer: sgd }').innerSteps).toBe(10);
  });
});

describe('outer settings of a run that has begun', () => {
  const outer = (text: string) => job(text).outer;
  it.each([
    ['fragments: 1', 'fragments: 2', /outer\.fragments is 2, and this run was begun with 1/],
    ['fragments: 2', 'fragments: 2, fragmentation: strided', /outer\.fragmentation is strided/],
    ['optimizer: delayed-nesterov', 'optimizer: adam', /outer\.optimizer is adam, .* delayed-nesterov/],
    ['optimizer: yogi', 'optimizer: delayed-nesterov', /outer\.optimizer is delayed-nesterov/],
  ])('are not changed from %s to %s', (before, now, message) => {
    expect(() => checkContinued(outer(before), outer(now))).toThrow(
      expect.objectContaining({ code: 'HELIO-1001', message: expect.stringMatching(message) }),
    );
  });

  it('keep the noise that their ε is counted in', () => {
    const noisy = (noise: number, more = '') =>
      outer(`secureAggregation: {}, differentialPrivacy: { epsilon: 8, noise: ${noise} }${more}`);
    expect(() => checkContinued(noisy(5), noisy(4))).toThrow(/differentialPrivacy\.noise is 4, .* begun with 5/);
    expect(() => checkContinued(noisy(5), noisy(5, ', sampling: { sites: 3 }'))).toThrow(/sampling is new/);
    expect(() => checkContinued(noisy(5), outer('secureAggregation: {}'))).toThrow(/differentialPrivacy is left out/);
    checkContinued(noisy(5), noisy(5));
  });

  it.each([
    ['innerSteps: 10, momentum: 0.9', 'innerSteps: 20, momentum: 0.5, upCodec: f32, averaging: median'],
    ['fragments: 1', 'fragments: 1, fragmentation: strided'],
    ['optimizer: nesterov', 'optimizer: adam'],
    ['optimizer: adam', 'optimizer: yogi'],
    ['optimizer: delayed-nesterov', 'optimizer: momentum'],
  ])('may go from %s to %s', (before, now) => {
    checkContinued(outer(before), outer(now));
    checkContinued({}, outer(now));
  });
});

it.each([
  [{ layers: 2 }, {}, 2],
  [{ layers: 8 }, {}, 4],
  [{}, { innerSteps: 3 }, 3],
])('a strategy has no more fragments than a model has layers, or a round steps: %o %o', (model, outer, fragments) => {
  const file = { data: 'x.txt', model, outer: { strategy: 'streaming', ...outer } };
  expect(resolveJob(parseRunFile(JSON.stringify(file), 'x.yaml'), 'x').outer.fragments).toBe(fragments);
});
