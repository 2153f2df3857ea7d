import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { OPERATIONS } from '../../src/api/operations.ts';
import { withOldNames } from '../../src/api/option-aliases.ts';
import { OPTION_ALIASES } from '../../src/util/aliases.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-option-aliases-'));
afterAll(() => rmSync(folder, { recursive: true }));
const config = path.join(folder, 'config.json');
writeFileSync(
  config,
  JSON.stringify({
    ...{ model_type: 'llama', vocab_size: 32_000, hidden_size: 512, intermediate_size: 2_048 },
    ...{ num_hidden_layers: 4, num_attention_heads: 8, max_position_embeddings: 2_048 },
  }),
);

const context = {
  runs: folder,
  environment: { HELIOTROPE_HOME: folder },
  signal: new AbortController().signal,
  emit() {},
  notify() {},
};

/** The inputs of `serve` and `join` are invalid, so that neither starts. */
const INPUTS = { plan: config, serve: path.join(folder, 'missing.yaml'), join: 'http://' };

/** Equal values for the standard and the old option, where they are not both 7. */
const VALUES: Readonly<Record<string, readonly unknown[]>> = {
  maxUp: [2.5, 2_500_000],
  maxDown: [0.05, 50_000],
  patience: [0, 0],
  for: ['cost', 'cost'],
  deadline: [1e6, 1e6],
};

describe.each(OPTION_ALIASES)('$operation: $old', ({ operation, old, standard }) => {
  const call = (options: object): Promise<unknown> =>
    OPERATIONS[operation](INPUTS[operation], operation === 'plan' ? { islands: 2, ...options } : options, context);
  /** The inputs of the planner, or the options that the host or island receives. */
  const effectOf = async (options: object): Promise<unknown> =>
    operation === 'plan' ? Object(await call(options)).question : withOldNames(operation, options);
  const [value, oldValue] = VALUES[old] ?? [7, 7];

  it(`has the effect of ${standard}`, async () => {
    const effect = await effectOf({ [standard]: value });
    expect(effect).not.toEqual(await effectOf({}));
    expect(await effectOf({ [old]: oldValue })).toEqual(effect);
    expect(await effectOf({ [old]: oldValue, [standard]: undefined })).toEqual(effect);
  });

  it(`is refused together with ${standard}`, async () => {
    await expect(call({ [standard]: value, [old]: oldValue })).rejects.toThrow(
      `options.${standard} and options.${old} are both given`,
    );
  });

  it('has errors that name the option as it was written', async () => {
    for (const name of [old, standard]) await expect(call({ [name]: -1 })).rejects.toThrow(`options.${name}: `);
  });
});

it.each(['reconnectTimeoutS', 'patience'])('join gives up at once with %s: 0', async (name) => {
  const host = createServer((socket) => socket.destroy());
  await new Promise<void>((resolve) => host.listen(0, '127.0.0.1', resolve));
  onTestFinished(() => void host.close());
  const link = `http://127.0.0.1:${(host.address() as AddressInfo).port}/join`;
  const options = { [name]: 0, device: 'cpu', engine: 'embedded', threads: 1, listen: false };
  await expect(OPERATIONS.join(link, options, context)).rejects.toMatchObject({ code: 'HELIO-4002' });
});

it('plan accepts reachable and isReached in a group of islands, but not both', async () => {
  const plan = (group: object) => OPERATIONS.plan(config, { islands: [{ count: 2, ...group }] }, context);
  for (const name of ['reachable', 'isReached'])
    expect(await plan({ [name]: false })).toMatchObject({ question: { groups: [{ isReached: false }] } });
  await expect(plan({ reachable: true, isReached: true })).rejects.toThrow(
    'options.islands.0.reachable and options.islands.0.isReached are both given',
  );
});
