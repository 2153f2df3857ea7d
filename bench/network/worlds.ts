import { execFile } from 'node:child_process';
import { readdirSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import type { WorldOutcome } from '../../src/simulate/world/description.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');
const WORLDS = path.join(ROOT, 'examples/worlds');
/** Skipped: this world trains a model, so its run time would measure the engine. */
const LEARNS = 'clients.yaml';
const SHORT = ['street.yaml', 'data-centers.yaml'];

/** Run time of `heliotrope simulate` on each example world. */
export const worlds: Section = {
  id: 'worlds',
  figures: async ({ short }) => {
    const figures: Figure[] = [];
    for (const file of short ? SHORT : readdirSync(WORLDS).filter((name) => name !== LEARNS))
      figures.push(...(await figuresOf(file)));
    return figures;
  },
};

async function figuresOf(file: string): Promise<readonly Figure[]> {
  const startedMs = performance.now();
  const args = ['--disable-warning=ExperimentalWarning', 'src/cli/main.ts', 'simulate', path.join(WORLDS, file)];
  const { stdout } = await promisify(execFile)(process.execPath, [...args, '--json'], {
    cwd: ROOT,
    maxBuffer: 2 ** 30,
  });
  const seconds = (performance.now() - startedMs) / 1_000;
  const { endedMs, events, islands } = JSON.parse(stdout) as WorldOutcome;
  const id = `planet.worlds.${path.basename(file, '.yaml')}`;
  const plain = { target: null, met: null } as const;
  const hours = (endedMs / 3_600_000).toFixed(1);
  return [
    { ...plain, id: `${id}.seconds`, value: seconds, unit: 's', note: `${islands.length} islands, ${hours} h` },
    { ...plain, id: `${id}.events`, value: events / seconds, unit: 'events/s', note: 'including process start-up' },
  ];
}
