/**
 * Each kind of run, with processes of released commits and of the current version in both directions. Plain text, LoRA,
 * tables and community jobs are in `released-peers.test.ts`, and reinforcement learning is in `rl-islands.test.ts`.
 */
import { execFile } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { installOldestPython } from '../../scripts/install/oldest-python.mjs';
import type { RunRecord } from '../../src/coordinator/core/events.ts';
import type { ParticipantView } from '../../src/market/server/schema.ts';
import type { CategoriesAnswer, NumbersAnswer } from '../../src/privacy/federated-analytics/answer.ts';
import { OLDEST_PROTOCOL } from '../../src/protocol/versions.ts';
import type { Summary } from '../../src/report/summary.ts';
import { findingsIn } from '../../src/run/verification/findings-file.ts';
import { CliProcess, PROVIDER_OPTIONS } from '../compat/cli-process.ts';
import { checkOut, RELEASES, ROOT } from '../compat/releases.ts';
import { scratch } from '../e2e/command.ts';
import { writeTinyBase } from '../ml/models/tiny-base.ts';
import { PYTHON } from '../pytorch/python.ts';

const CURRENT = 'current';
const VERSIONS = RELEASES.filter(({ protocol }) => protocol >= OLDEST_PROTOCOL).map(({ version }) => version);

const checkoutOf = (version: string): string =>
  version === CURRENT ? ROOT : checkOut(RELEASES.find((release) => release.version === version)!.commit);

/** The islands of 0.4.0 to 0.6.0 call `sqlite3.connect` in a way that Python 3.15 refuses. */
const pythonOf = (version: string): string => (version === CURRENT ? PYTHON! : installOldestPython());

interface Island {
  readonly name: string;
  readonly version: string;
  /** `full`: `heliotrope join`. `python`: the standalone Python island. `loop`: the Python package in a user's script. */
  readonly program: 'full' | 'python' | 'loop';
  /** The version of the relay through which it joins. */
  readonly relay?: string;
}

interface Result {
  readonly summary: Summary;
  readonly records: readonly RunRecord[];
  readonly islands: readonly Island[];
}

interface Kind {
  readonly kind: string;
  /** The first release that offered it, if not all did. */
  readonly since?: string;
  readonly needsPyTorch?: true;
  /** The islands beside a host, given the versions of its peers. Default: one full island of each version. */
  readonly islands?: (host: string, peers: readonly string[]) => readonly Omit<Island, 'name'>[];
  /** Whether each island reads its own `NAME.csv`. */
  readonly hasPrivateData?: true;
  /** Writes the data. @returns the run file, with the keys of the oldest release */
  readonly prepare: (folder: string, islands: readonly Island[]) => object;
  readonly check: (result: Result) => void;
}

const run = (program: Island['program'], versions: readonly string[]) =>
  versions.map((version) => ({ version, program }));
/** A secure sum needs three sites, and an all-reduce of two would have one link only. */
const atLeastThree = (host: string, peers: readonly string[]) =>
  run('full', peers.length > 1 ? [host, ...peers] : [host, ...peers, ...peers]);

const mergesOf = (records: readonly RunRecord[]) => records.filter((record) => record.kind === 'merge');
const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

function writeLines(folder: string, file: string, count: number, line: (i: number) => object): string {
  writeFileSync(path.join(folder, file), Array.from({ length: count }, (_, i) => JSON.stringify(line(i))).join('\n'));
  return file;
}

const TINY = {
  tokenizer: { vocabularySize: 272 },
  model: { layers: 1, width: 8, heads: 1 },
  context: 16,
  batch: 2,
  stop: { steps: 60 },
  evaluation: { tokens: 256 },
  sample: { tokens: 4 },
};

const FINE_TUNE = {
  batch: 2,
  inner: { optimizer: 'adamw', rate: 0.02, warmUpSteps: 2 },
  stop: { steps: 40 },
  sample: { tokens: 2 },
};

function textRun(folder: string, more: object = {}): object {
  const text = readFileSync(path.join(ROOT, 'data/austen/persuasion.txt'), 'utf8');
  writeFileSync(path.join(folder, 'text.txt'), text.slice(0, 12_000));
  return { ...TINY, data: 'text.txt', ...more };
}

function expectLossFell({ summary: { validationLoss } }: Pick<Result, 'summary'>): void {
  expect(validationLoss.after).toBeLessThan(validationLoss.before! - 1);
}

const [IRIS_HEADER, ...IRISES] = readFileSync(path.join(ROOT, 'data/iris/iris.csv'), 'utf8').trim().split('\n');

/** Island i of n trains only weight i, which one step takes to its target. Uses the names of the oldest release. */
const USER_LOOP = `
import sys, torch, heliotrope
link, name, i, n = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
model = torch.nn.Linear(n, 1, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), 0.5)
def evaluate(part, of):
    return float((model.weight.detach() - 1).square().sum()), n
with heliotrope.join(link, model, optimizer, name=name, state=name, tokens=lambda: 1, evaluate=evaluate) as island:
    while not island.is_over:
        loss = (model.weight[0, i] - 1).square()
        loss.backward()
        optimizer.step()
        optimizer.zero_grad()
        island.loss(loss)
`;

const KINDS: readonly Kind[] = [
  {
    kind: 'images',
    prepare: () => ({
      model: { architecture: 'cnn', stages: [8, 16] },
      data: {
        images: path.join(ROOT, 'data/digits/images.idx.gz'),
        labels: path.join(ROOT, 'data/digits/labels.idx.gz'),
      },
      batch: 32,
      inner: { optimizer: 'adamw', rate: 0.02, warmUpSteps: 10 },
      stop: { steps: 120 },
    }),
    // Chance is 0.1.
    check: ({ summary }) => expect(summary.accuracy!.after).toBeGreaterThan(0.7),
  },
  {
    kind: 'federated analytics',
    islands: atLeastThree,
    hasPrivateData: true,
    prepare(folder, islands) {
      for (const [i, { name }] of islands.entries()) {
        const rows = IRISES.filter((_, row) => row % islands.length === i);
        writeFileSync(path.join(folder, `${name}.csv`), [IRIS_HEADER, ...rows].join('\n'));
      }
      const species = { categories: ['setosa', 'versicolor', 'virginica'] };
      return { question: { columns: { petal_length_cm: { range: [0, 8] }, species }, minSites: islands.length } };
    },
    check({ summary: { answer }, islands }) {
      const [length, species] = answer!.columns as [NumbersAnswer, CategoriesAnswer];
      const values = IRISES.map((row) => Number(row.split(',')[2]));
      const mean = sum(values) / 150;
      expect([answer!.sites, length.count.value]).toEqual([islands.length, 150]);
      expect(length.mean!.value).toBeCloseTo(mean, 6);
      expect(length.deviation!.value).toBeCloseTo(Math.sqrt(sum(values.map((x) => (x - mean) ** 2)) / 149), 6);
      expect(species.categories.map(({ count }) => count.value)).toEqual([50, 50, 50, 0]);
    },
  },
  {
    kind: 'DP-SGD',
    hasPrivateData: true,
    prepare(folder, islands) {
      for (const [site, name] of ['schema', ...islands.map((island) => island.name)].entries()) {
        const rows = Array.from({ length: 1_000 }, (_, i) => {
          const [a, b] = [Math.sin(i * (site + 5)), Math.cos(3 * i)];
          return `${a.toFixed(3)},${b.toFixed(3)},${a + b > 0 ? 'ill' : 'well'}\n`;
        });
        writeFileSync(path.join(folder, `${name}.csv`), `a,b,outcome\n${rows.join('')}`);
      }
      return {
        model: { architecture: 'mlp', hidden: [8] },
        data: { table: 'schema.csv', target: 'outcome', private: true },
        batch: 32,
        inner: { optimizer: 'adamw', rate: 0.05, warmUpSteps: 2, differentialPrivacy: { epsilon: 4 } },
        outer: { strategy: 'fedavg', innerSteps: 10, quorum: islands.length },
        stop: { steps: 40 },
      };
    },
    check({ summary: { accuracy, examplePrivacy } }) {
      expect(accuracy!.after).toBeGreaterThan(0.8);
      // Each site chooses the least noise with which its budget lasts, so it spends nearly all of it.
      expect(examplePrivacy!.epsilon).toBeGreaterThan(3.5);
      expect(examplePrivacy!.epsilon).toBeLessThanOrEqual(4);
    },
  },
  {
    kind: 'streaming fragments',
    prepare: (folder, islands) =>
      textRun(folder, {
        model: { ...TINY.model, layers: 2 },
        outer: { strategy: 'streaming', fragments: 2, innerSteps: 10, quorum: islands.length },
      }),
    check(result) {
      expectLossFell(result);
      expect(new Set(mergesOf(result.records).map(({ fragment }) => fragment)).size).toBeGreaterThan(1);
    },
  },
  {
    kind: 'butterfly all-reduce',
    islands: atLeastThree,
    prepare: (folder, islands) =>
      textRun(folder, { outer: { topology: 'butterfly', innerSteps: 10, quorum: islands.length } }),
    check(result) {
      expectLossFell(result);
      // An island that cannot reach its peers would upload to the host instead.
      const reaches = result.records.filter((record) => record.kind === 'reach');
      const direct = reaches.filter(({ reach }) => reach !== null).map(({ island }) => island);
      expect(new Set(direct)).toEqual(new Set(result.islands.map(({ name }) => name)));
    },
  },
  {
    kind: 'relays',
    // Each relay differs in version from its host, from its island, or from both.
    islands: (host, peers) => [
      ...peers.map((peer) => ({ version: host, program: 'full' as const, relay: peer })),
      ...peers.map((peer) => ({ version: peer, program: 'full' as const, relay: host })),
    ],
    prepare: (folder) => textRun(folder),
    check(result) {
      expectLossFell(result);
      const updates = mergesOf(result.records).flatMap(({ contributions }) => contributions);
      expect(new Set(updates.map(({ island, relay }) => `${island} through ${relay}`))).toEqual(
        new Set(result.islands.map(({ name, relay }) => `${name} through ${nameOf('relay', relay!)}`)),
      );
    },
  },
  {
    kind: 'chats, on full and Python islands',
    needsPyTorch: true,
    islands: (_, peers) => [...run('full', peers), ...run('python', peers)],
    prepare(folder) {
      writeTinyBase('llama', path.join(folder, 'base'));
      const chat_template =
        '{% for m in messages %}{{ m.role[0] }}:{{ m.content }}{{ eos_token }}{% endfor %}{% if add_generation_prompt %}a:{% endif %}';
      const config = { chat_template, eos_token: '<|endoftext|>' };
      writeFileSync(path.join(folder, 'base/tokenizer_config.json'), JSON.stringify(config));
      const data = writeLines(folder, 'chats.jsonl', 400, (i) => ({
        messages: [
          { role: 'user', content: `${i}?` },
          { role: 'assistant', content: 'sun' },
        ],
      }));
      return { ...FINE_TUNE, model: { base: 'base' }, data };
    },
    check: expectLossFell,
  },
  {
    kind: 'an external model',
    needsPyTorch: true,
    islands: (host, peers) => run('loop', [host, ...peers]),
    prepare(folder, islands) {
      writeFileSync(path.join(folder, 'loop.py'), USER_LOOP);
      const outer = { strategy: 'fedavg', innerSteps: 5, quorum: islands.length };
      return { model: { architecture: 'external' }, outer, stop: { steps: 15 } };
    },
    // Each of the three means takes every weight 1/n of the way to its target.
    check: ({ summary, islands }) => expect(summary.validationLoss.after).toBeCloseTo((1 - 1 / islands.length) ** 6, 5),
  },
  {
    kind: 'DPO, on full and Python islands',
    since: '0.4.0',
    needsPyTorch: true,
    islands: (_, peers) => [...run('full', peers), ...run('python', peers)],
    prepare(folder) {
      writeTinyBase('llama', path.join(folder, 'base'));
      return {
        model: { base: 'base', lora: { rank: 2 } },
        data: writeLines(folder, 'pairs.jsonl', 200, (i) => ({ prompt: `${i} is`, chosen: ' sun', rejected: ' fog' })),
        ...FINE_TUNE,
      };
    },
    check({ summary: { validationLoss } }) {
      // The policy starts equal to the reference model.
      expect(validationLoss.before).toBeCloseTo(Math.LN2, 4);
      expect(validationLoss.after).toBeLessThan(0.9 * Math.LN2);
    },
  },
];

const nameOf = (role: string, version: string): string => `${role}-${version.replaceAll('.', '-')}`;

/** A temporary folder whose processes end with the test. Each participant has its own home, as on separate machines. */
function machines() {
  const folder = scratch();
  onTestFinished(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  const environmentOf = (version: string, name: string) => ({
    HELIOTROPE_HOME: path.join(folder, 'homes', name),
    PYTHONPATH: path.join(checkoutOf(version), 'python/src'),
  });
  return {
    folder,
    start(version: string, name: string, args: readonly string[], more: NodeJS.ProcessEnv = {}): CliProcess {
      const started = new CliProcess(checkoutOf(version), folder, args, { ...environmentOf(version, name), ...more });
      onTestFinished(() => started.stop());
      return started;
    },
    python(version: string, name: string, args: readonly string[]): Promise<unknown> {
      const env = { ...process.env, ...environmentOf(version, name) };
      const started = promisify(execFile)(pythonOf(version), args, { cwd: folder, env });
      onTestFinished(() => void started.child.kill('SIGKILL'));
      return started;
    },
  };
}

/** Reads the run's results, and checks that it finished with no complaint about any peer. */
function finishedRun(folder: string): Omit<Result, 'islands'> {
  const runFolder = path.join(folder, 'runs/mixed');
  const read = (file: string): string => readFileSync(path.join(runFolder, file), 'utf8');
  const summary: Summary = JSON.parse(read('summary.json'));
  const lines = read('metrics.jsonl').trim().split('\n');
  expect(summary.status).toBe('finished');
  expect(lines.filter((line) => /"kind":"(offence|fault|left-out|doubted|energy-refused)"/.test(line))).toEqual([]);
  return { summary, records: lines.map((line) => JSON.parse(line)) };
}

function contributorsOf(records: readonly RunRecord[]): ReadonlySet<string> {
  const updates = mergesOf(records).flatMap(({ contributions }) => contributions);
  return new Set(updates.filter(({ tokens, weight }) => tokens > 0 && weight > 0).map(({ island }) => island));
}

describe.each(KINDS)('$kind', (kind) => {
  const releases = VERSIONS.slice(VERSIONS.indexOf(kind.since ?? VERSIONS[0]!));
  const directions: readonly (readonly [string, readonly string[]])[] = [
    [CURRENT, releases],
    ...releases.map((release) => [release, [CURRENT]] as const),
  ];

  it.skipIf(kind.needsPyTorch && PYTHON === undefined).each(directions)('host %s, peers %j', async (ofHost, peers) => {
    const { folder, start, python } = machines();
    const islands = (kind.islands?.(ofHost, peers) ?? run('full', [ofHost, ...peers])).map((island, i) => ({
      ...island,
      name: nameOf(`${island.program}${i}`, island.version),
    }));
    const file = { ...kind.prepare(folder, islands), islands: islands.length };
    writeFileSync(path.join(folder, 'mixed.yaml'), JSON.stringify(file));
    const listening = ['--port', '0', '--tls', 'self-signed'];
    const host = start(ofHost, 'host', ['serve', 'mixed.yaml', ...listening, '--no-lan', '--jsonl']);
    const hostLink = await host.link();

    const relays = new Map<string | undefined, CliProcess>();
    for (const version of new Set(islands.flatMap(({ relay }) => relay ?? []))) {
      const name = nameOf('relay', version);
      relays.set(version, start(version, name, ['relay', hostLink, '--name', name, ...listening, '--json']));
    }
    async function join({ name, version, program, relay }: Island, index: number): Promise<unknown> {
      const link = (await relays.get(relay)?.prints(/"link": ?"([^"]+)"/)) ?? hostLink;
      if (program === 'loop') return python(version, name, ['loop.py', link, name, `${index}`, `${islands.length}`]);
      const args = ['join', link, '--name', name, '--state', name, '--threads', '1'];
      if (kind.hasPrivateData) args.push('--data', `${name}.csv`);
      if (program === 'python') return python(version, name, ['-m', 'heliotrope', ...args]);
      return start(version, name, args, kind.needsPyTorch && { HELIOTROPE_PYTHON: pythonOf(version) }).succeeds();
    }
    await Promise.all([...[host, ...relays.values()].map((each) => each.succeeds()), ...islands.map(join)]);

    const { summary, records } = finishedRun(folder);
    expect(contributorsOf(records)).toEqual(new Set(islands.map(({ name }) => name)));
    expect(summary.islandDetails.map(({ joins }) => joins)).toEqual(islands.map(() => 1));
    kind.check({ summary, records, islands });
  });
});

const MARKET_RUNS = {
  text: (folder: string): object => textRun(folder),
  LoRA(folder: string): object {
    writeTinyBase('llama', path.join(folder, 'base'));
    const data = writeLines(folder, 'pairs.jsonl', 400, (i) => ({ prompt: `${i} is`, completion: ' sun' }));
    return {
      ...FINE_TUNE,
      inner: undefined,
      // Versions round differently. In longer rounds, that grows until a check of a whole round is inconclusive.
      outer: { innerSteps: 5 },
      model: { base: 'base', lora: { rank: 4 } },
      data,
    };
  },
};

/** The versions of a market, of its tenant and of its providers, and the tenant's run. */
const MARKETS = VERSIONS.flatMap(
  (release): (readonly [string, string, readonly string[], keyof typeof MARKET_RUNS])[] => [
    [release, CURRENT, [release, CURRENT], 'text'],
    [CURRENT, release, [release, CURRENT], 'text'],
    [CURRENT, release, [CURRENT], 'LoRA'],
    // A run of one island hands over, and so has another data order.
    [CURRENT, CURRENT, [release], 'text'],
    [CURRENT, CURRENT, [release], 'LoRA'],
  ],
);

/**
 * The length of a run with an old peer, on any machine. A provider registers its island's key up to two seconds after
 * the first step, and tenants before 0.4.0 do not wait for that. A fast provider of 0.2.0 also earns
 * less for 60 steps than the ledger's smallest unit.
 */
const SEVERAL_SECONDS = { steps: 50_000, minutes: 0.15 };
const isBefore04 = (version: string): boolean => VERSIONS.slice(0, VERSIONS.indexOf('0.4.0')).includes(version);

describe('a plain market', () => {
  it.each(MARKETS)('market %s, tenant %s, providers %j, %s', async (ofMarket, ofTenant, versions, kind) => {
    const { folder, start } = machines();
    const stop = isBefore04(ofTenant) || versions.includes('0.2.0') ? { stop: SEVERAL_SECONDS } : {};
    const file = { ...MARKET_RUNS[kind](folder), islands: versions.length, ...stop };
    writeFileSync(path.join(folder, 'mixed.yaml'), JSON.stringify(file));
    const market = start(ofMarket, 'market', ['market', 'serve', '--port', '0', '--runs', 'market']);
    const atMarket = ['--market', await market.prints(/--market '([^']+)'/)];
    const status = async (version: string, name: string): Promise<ParticipantView> =>
      JSON.parse(await start(version, name, ['market', 'status', ...atMarket, '--json']).succeeds());
    const providers = versions.map((version) =>
      start(version, nameOf('provider', version), ['provide', ...atMarket, ...PROVIDER_OPTIONS]),
    );
    const { key } = await status(ofTenant, 'tenant');
    await start(ofMarket, 'market', ['ledger', 'top-up', `funds:${key}`, '100', '--runs', 'market']).succeeds();
    await Promise.all(providers.map((provider) => provider.prints(/offered as/)));
    const renting = ['--on', 'market', ...atMarket, '--port', '0', '--budget', '40'];
    await start(ofTenant, 'tenant', ['train', 'mixed.yaml', ...renting]).succeeds();

    const { summary, records } = finishedRun(folder);
    if (kind === 'text') expectLossFell({ summary });
    else expect(summary.validationLoss.after).toBeLessThan(summary.validationLoss.before!);
    expect(contributorsOf(records).size).toBe(versions.length);
    const findings = Object.values(findingsIn(path.join(folder, 'runs/mixed')).islands);
    expect(findings.map(({ refuted, stood }) => [refuted, stood > 0])).toEqual(versions.map(() => [null, true]));
    const { leases, funds } = await status(ofTenant, 'tenant');
    expect(leases.map(({ billedMicro }) => billedMicro > 0)).toEqual(versions.map(() => true));
    const updates = mergesOf(records).flatMap(({ contributions }) => contributions);
    expect(sum(leases.map(({ tokens }) => tokens))).toBe(sum(updates.map(({ tokens }) => tokens)));
    const billedMicro = sum(leases.map((lease) => lease.billedMicro));
    expect(funds).toMatchObject({ availableMicro: 100e6 - billedMicro, heldMicro: 0 });
    const paid = await Promise.all(versions.map((version) => status(version, nameOf('provider', version))));
    expect(sum(paid.map((provider) => provider.funds.availableMicro))).toBe(billedMicro);
    await Promise.all(providers.map((provider) => provider.stop('SIGINT')));
  });
});
