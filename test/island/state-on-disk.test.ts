import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { prepareData } from '../../src/data/preparation/prepare-data.ts';
import { encodeNumbers } from '../../src/exchange/outer/codecs/numbers.ts';
import { manifestOf, pack } from '../../src/exchange/outer/fragments/fragments.ts';
import type { Content } from '../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../src/exchange/protocol/hash.ts';
import type { CoordinatorMessage } from '../../src/exchange/protocol/messages.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../src/exchange/protocol/versions.ts';
import type { Incoming } from '../../src/island/core/platform.ts';
import { modelSink } from '../../src/island/node/storage/model-sink.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import { IslandSession } from '../../src/island/runtime.ts';
import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';
import { fragmentsOf, modelOf } from '../../src/ml/layout/layout.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { countLargeArrays, testDisk } from '../util/on-disk.ts';
import { fakeHost, realExchange } from './fakes.ts';

/** A real session, trainer and exchange against a scripted coordinator, with the model in memory and on disk. */

const STEPS = 2;

/** Joins twice in one state folder, so that the second session restores the first one's checkpoint. */
async function joinTwice(where: 'memory' | 'disk', outer: object) {
  const { place, files } = testDisk();
  const table = path.join(place.folder, 'rows.csv');
  writeFileSync(table, ['x,y', ...Array.from({ length: 40 }, (_, i) => `${i * i},${i % 3}`)].join('\n'));
  // The middle layer is larger than one piece.
  const run = {
    model: { architecture: 'mlp', hidden: [520, 520] },
    data: { table, target: 'y', private: true },
    batch: 4,
    islands: 1,
    inner: { optimizer: 'adamw' },
    outer: { innerSteps: STEPS, ...outer },
    stop: { steps: 100 },
  };
  const job = resolveJob(parseRunFile(JSON.stringify(run), 'rows.yaml'), 'rows');
  const { preparation } = await prepareData(job, place.folder);
  if (preparation.kind === 'text') throw new TypeError('a table');
  const model = modelOf(job, { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs });
  const fragments = fragmentsOf(model, job.outer);
  const initial = pack(fragments[0]!, initializeParameters(parametersOf(model), 1));
  const change = encodeNumbers(
    'int4',
    initial.map((x) => x / 50),
  );

  /** What the island uploads and measures, and per round its open files and model-sized allocations. */
  const seen = { results: [] as unknown[], files: [] as number[], allocations: 0 };
  for (const rounds of [4, 1]) {
    const inbox: Incoming[] = [{ kind: 'connected' }];
    const sent: string[] = [];
    const tell = (message: CoordinatorMessage): number => inbox.push({ kind: 'told', message });
    const give = (content: Content, payload: Uint8Array<ArrayBuffer>): void => {
      const sink = content.kind === 'global' && where === 'disk' ? modelSink(place, payload.length) : undefined;
      sink?.set(payload, 0);
      const stored = sink && { sink, payload: new Uint8Array(0) };
      inbox.push({ kind: 'received', hash: '', sinceMs: 0, content, payload, ...stored });
    };
    const session = new IslandSession(
      fakeHost({ stateFolder: () => place.folder, data: { kind: 'own', paths: [table] } }),
      {
        send(message) {
          if (message.kind === 'evaluated') seen.results.push(message.lossSum);
          sent.push(message.kind);
        },
        async transfer({ content, payload }) {
          seen.results.push(await contentHash(payload));
          sent.push(content.kind);
        },
        async next(timeoutMs) {
          // The island trains only while the coordinator waits for it, which makes the step counts repeatable.
          while (timeoutMs === 0 && inbox.length === 0 && awaited !== 'due') await nextTurn();
          if (timeoutMs > 0) await nextTurn();
          return inbox.shift() ?? 'timeout';
        },
        wake() {},
        sleep() {},
        awaken() {},
        beginnings: [],
        close() {},
      },
      new LocalTrainer(new NodeTrainerPlatform()),
      realExchange(),
    );
    let awaited = '';
    const running = session.run();
    const until = async (kind: string): Promise<void> => {
      awaited = kind;
      while (!sent.includes(kind)) await Promise.race([nextTurn(), running]);
      awaited = '';
      sent.splice(sent.indexOf(kind), 1);
    };
    const versions = { protocol: PROTOCOL_VERSION, run: 'r' };
    tell({ kind: 'challenge', ...versions, oldest: OLDEST_PROTOCOL, nonce: 'a'.repeat(32) });
    tell({ kind: 'admitted', ...versions, capabilities: ['prompt-fields'], leaseS: 10 });
    tell({
      ...{ kind: 'welcome', run: 'r', job, manifest: manifestOf(fragments), hostKey: '', data: { kind: 'private' } },
      ...{ shard: { index: 0, count: 1 }, restore: null, beginnings: [], fragments: [0] },
    });
    give({ kind: 'preparation' }, new TextEncoder().encode(JSON.stringify(preparation)));
    tell({ kind: 'place', fragment: 0, version: 0, stepsUntilDue: STEPS, round: 0 });
    give({ kind: 'global', fragment: 0, version: 0, runStep: 0 }, encodeNumbers('f32', initial));
    await until('ready');
    tell({ kind: 'start' });
    seen.allocations += await countLargeArrays(initial.length, async () => {
      for (let version = 1; version <= rounds; version++) {
        await until('due');
        // The local parameters have moved, so this evaluation needs the stored global ones.
        tell({ kind: 'evaluate', evaluation: version, parts: [0], of: 1 });
        tell({ kind: 'pull', fragment: 0, version: version - 1 });
        await until('contribution');
        seen.files.push(files.count);
        tell({ kind: 'place', fragment: 0, version, stepsUntilDue: STEPS, round: version });
        const merged = { fragment: 0, version, runStep: STEPS * version, form: 'update', codec: 'int4' } as const;
        give({ kind: 'merged', ...merged }, change.slice());
        tell({ kind: 'evaluate', evaluation: version, parts: [0], of: 1 });
        tell({ kind: 'checkpoint', checkpoint: `c${version}` });
        await until('saved');
      }
    });
    tell({ kind: 'stop', reason: 'finished' });
    await running;
    files.close();
  }
  return seen;
}

it.each([{}, { localShare: 0.5, errorFeedback: false }, { carryOver: true }])(
  'exchange state on disk changes no result and needs no copy of the model: %j',
  async (outer) => {
    const [inMemory, onDisk] = [await joinTwice('memory', outer), await joinTwice('disk', outer)];
    expect(onDisk.results.length).toBeGreaterThanOrEqual(15);
    expect(onDisk.results).toEqual(inMemory.results);
    // Each of five rounds allocates a snapshot, the merged parameters and, with error feedback, a residual.
    expect(inMemory.allocations).toBeGreaterThanOrEqual('errorFeedback' in outer ? 10 : 15);
    expect(onDisk.allocations).toBe(0);
    // No round leaves a file open.
    expect(new Set(onDisk.files.slice(0, 4)).size).toBe(1);
  },
);
