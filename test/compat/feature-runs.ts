/** The runs behind `features.tar.gz`, shared by the script that writes it and the test that opens it. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { parquetOf, startDatasetHub } from '../data/hub/dataset-hub.ts';

export const STEPS = { rl: 60, streamed: 300, lora: 10 } as const;
const TINY = { model: { layers: 1, width: 8, heads: 1 }, context: 16, islands: 1, sample: { tokens: 1 } };

export const RUN_FILES = {
  rl: {
    ...TINY,
    tokenizer: { vocabularySize: 257 },
    data: 'prompts.jsonl',
    rl: { reward: 'numeric', groupSize: 2, maxTokens: 4 },
    islands: 2,
    batch: 4,
    stop: { steps: STEPS.rl },
  },
  streamed: {
    ...TINY,
    tokenizer: { vocabularySize: 272 },
    data: 'hf://datasets/sun/novel?cacheGB=0.00009&shuffleTokens=5600',
    batch: 8,
    outer: { innerSteps: 10 },
    evaluation: { tokens: 256 },
    stop: { steps: STEPS.streamed },
  },
  lora: {
    data: 'text.txt',
    model: { base: 'base', lora: { rank: 2 } },
    context: 4,
    islands: 1,
    outer: { innerSteps: 5 },
    sample: { tokens: 1 },
    stop: { steps: STEPS.lora },
  },
} as const;

export type RunName = keyof typeof RUN_FILES;

export const islandNames = (run: RunName): string[] => ['attic', 'barn'].slice(0, RUN_FILES[run].islands);

/** The command line of each of a run's islands. */
export const joinCommands = (run: RunName, link: string): string[][] =>
  islandNames(run).map((name) => ['join', link, '--name', name, '--threads', '1', '--state', `${name}-${run}`]);

/** Serves `text` as the streamed run's data set on loopback. @returns the Hub, and the environment that selects it */
export async function startNovelHub(text: string, folder: string) {
  const hub = await startDatasetHub();
  const rows = text.match(/.{1,500}/gs)!;
  const part = (n: number): Uint8Array => parquetOf({ text: rows.filter((_, row) => row % 4 === n) });
  hub.push('sun/novel', { files: Object.fromEntries([0, 1, 2, 3].map((n) => [`${n}.parquet`, part(n)])) });
  const certificate = path.join(folder, 'hub.pem');
  writeFileSync(certificate, hub.ca);
  const access = { HF_ENDPOINT: hub.endpoint, HF_HOME: path.join(folder, 'hf'), HF_TOKEN: '', HF_HUB_OFFLINE: '' };
  return { hub, environment: { ...access, NODE_EXTRA_CA_CERTS: certificate } };
}

export const NOVEL = path.resolve(import.meta.dirname, '../../data/austen/persuasion.txt');
