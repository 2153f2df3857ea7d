import { execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import type { Summary } from '../../src/report/summary.ts';
import { ENTRY } from '../../src/util/cli-entry.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type Figure, publish } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';

/**
 * `npm run bench finetune`: compares the default fine-tuning learning rates with a higher and a lower one, for full
 * fine-tuning and LoRA. The quickstart model continues on its own text (to detect forgetting) and on another author's.
 * src/config/defaults/fine-tune-defaults.ts relies on the results.
 */

interface Trial {
  readonly kind: 'whole' | 'lora';
  readonly text: 'own' | 'other';
  readonly optimizer: 'muon' | 'adamw';
  readonly steps: number;
  /** Learning rate; undefined for the default. */
  readonly rate?: number;
}

const RATES = {
  whole: { muon: [0.01, 0.001], adamw: [0.002, 0.0002] },
  lora: { muon: [0.02, 0.002], adamw: [0.008, 0.0008] },
} as const;
const TEXTS = { own: 'austen/*.txt', other: 'moby-dick/moby-dick.txt' } as const;
const QUICKSTART = path.join(PACKAGE_FOLDER, 'examples/quickstart.yaml');

function trials(short: boolean): readonly Trial[] {
  const kinds = ['whole', 'lora'] as const;
  const optimizers = ['muon', 'adamw'] as const;
  const texts = ['own', 'other'] as const;
  return kinds.flatMap((kind) =>
    optimizers.flatMap((optimizer) =>
      texts.flatMap((text) =>
        (short ? [undefined] : [undefined, ...RATES[kind][optimizer]]).flatMap((rate): readonly Trial[] => [
          ...(short ? [] : [{ kind, optimizer, text, steps: 200, ...(rate === undefined ? {} : { rate }) }]),
          // Also check forgetting in a short run at the default learning rate.
          ...(rate === undefined && (short || text === 'own') ? [{ kind, optimizer, text, steps: 40 }] : []),
        ]),
      ),
    ),
  );
}

export async function finetune({ short, json }: BenchOptions) {
  const startedAt = new Date();
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-finetune-'));
  const train = async (file: string): Promise<Summary> => {
    const args = ['--disable-warning=ExperimentalWarning', ENTRY, 'train', file, '--json', '--runs', folder];
    return JSON.parse((await promisify(execFile)(process.execPath, args, { maxBuffer: 2 ** 26 })).stdout) as Summary;
  };
  try {
    console.error('training the base model (quickstart) …');
    await train(QUICKSTART);
    const figures: Figure[] = [];
    for (const { kind, text, optimizer, steps, rate } of trials(short)) {
      const name = `${kind}-${optimizer}-${text}-${steps}-${rate ?? 'default'}`;
      const file = path.join(folder, `${name}.yaml`);
      const model = {
        base: path.join(folder, 'quickstart'),
        ...(kind === 'lora' ? { lora: { rank: 8, alpha: 16 } } : {}),
      };
      const job = {
        ...{ name, model, data: path.join(PACKAGE_FOLDER, 'data', TEXTS[text]), context: 128, batch: 8, islands: 2 },
        inner: { optimizer, warmUpSteps: Math.min(20, Math.floor(steps / 2)), ...(rate === undefined ? {} : { rate }) },
        stop: { steps },
        evaluation: { everyMerges: 1, tokens: 16_384 },
        // The best checkpoint would hide the forgetting that this benchmark measures.
        checkpoints: { keepBest: false },
      };
      // JSON is valid YAML.
      writeFileSync(file, JSON.stringify(job));
      const { validationLoss } = await train(file);
      const { before, after } = validationLoss;
      const isDefault = rate === undefined;
      const checksForgetting = text === 'own' && isDefault;
      figures.push({
        id: `finetune.${name}`,
        value: after! - before!,
        unit: 'nats/token',
        target: checksForgetting ? '≤ 0.02' : null,
        met: checksForgetting ? after! - before! <= 0.02 : null,
        note: `${before!.toFixed(3)} → ${after!.toFixed(3)}${isDefault ? `, learning rate ${rateOf(path.join(folder, name))}` : ''}`,
      });
      console.error(`  ${name}: ${figures.at(-1)!.note}`);
    }
    publish('finetune', startedAt, figures, json);
    return true;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

const rateOf = (run: string): string =>
  /^ {2}rate: (\S+)/m.exec(readFileSync(path.join(run, 'run.yaml'), 'utf8'))?.[1] ?? '?';
