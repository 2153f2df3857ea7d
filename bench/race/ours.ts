/** Heliotrope's side: the commands of an installed package, with default settings. */
import { copyFileSync, globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { spansIn } from '../common/real-run.ts';
import { type Machine, type MachineOptions, UPLINK_BITS_PER_S, withMachines } from './machines.ts';
import { type Cost, costOf, phasesOf, type Run } from './runs.ts';
import { score } from './score.ts';
import type { Context, Task } from './tasks.ts';
import { hashOfFiles, kept, type Product, WORKSPACE } from './workspace.ts';

const RUN_NAME = 'race';
/** `train` uses every core that it may run on. */
const ONE_CORE = ['taskset', '--cpu-list', '0'];
const RUN_FILE = `${RUN_NAME}.yaml`;

/**
 * @param share of the peers' tokens
 * @param repeat `cold` empties the machines' caches first, and is not scored. It has to precede the other runs.
 * @param isAlone whether one of the task's homes trains by itself, without a host
 */
export function runOurs(
  context: Context,
  task: Task,
  { version, command }: Product,
  share: number,
  repeat: number | 'cold',
  isAlone = false,
): Promise<Run> {
  const runFile = task.runFile(share, isAlone ? 1 : undefined);
  const hasHomes = task.hasHomes && !isAlone;
  const inputs = [version, runFile, task.files, task.scoring?.test, repeat, context.short];
  return kept<Run>(`${task.id}-heliotrope`, inputs, async (folder) => {
    const homes = path.join(WORKSPACE, `homes-${task.id}-${version}${context.short ? '-short' : ''}`);
    if (repeat === 'cold') rmSync(homes, { recursive: true, force: true });
    const machine = (name: string, threads: number, upBitsPerS?: number): MachineOptions => ({
      ...{ name, threads, upBitsPerS },
      home: path.join(homes, name),
    });
    const options = hasHomes
      ? [machine('host', 1), machine('home-1', 1, UPLINK_BITS_PER_S), machine('home-2', 1, UPLINK_BITS_PER_S)]
      : [machine('host', isAlone ? 1 : availableParallelism())];
    const cost = await withMachines(context.python, folder, options, async ([host, ...others]) => {
      writeFileSync(path.join(host!.folder, RUN_FILE), runFile);
      for (const file of task.files) copyFileSync(file, path.join(host!.folder, path.basename(file)));
      return hasHomes
        ? serve(command, host!, others)
        : costOf([], [await host!.run([...(isAlone ? ONE_CORE : []), ...command, 'train', RUN_FILE])]);
    });

    const model = path.join(folder, 'host/runs', RUN_NAME);
    const { status, reason } = JSON.parse(readFileSync(path.join(model, 'summary.json'), 'utf8'));
    if (status !== 'finished') throw new Error(`The run in ${model} ended early: ${reason}`);
    const { tokenizerFile, scoring } = task;
    if (
      tokenizerFile !== undefined &&
      hashOfFiles([tokenizerFile]) !== hashOfFiles([path.join(model, 'tokenizer.json')])
    )
      throw new Error(`The run in ${model} has another tokenizer than the peers' ${tokenizerFile}.`);
    const traces = globSync(`${hasHomes ? folder : `${model}/islands`}/*/trace.json`).map(spansIn);
    const loss =
      repeat === 'cold' || scoring === undefined ? undefined : await score(context.python, model, scoring.test);
    for (const weights of globSync(`${model}/{*.safetensors,checkpoint*}`)) rmSync(weights, { recursive: true });
    return { ...cost, checkout: context.checkout, phases: phasesOf(cost, traces), ...(loss !== undefined && { loss }) };
  });
}

/** The homes join when the host has printed its invitation. */
async function serve(command: readonly string[], host: Machine, homes: readonly Machine[]): Promise<Cost> {
  const invitation = Promise.withResolvers<string>();
  const served = host.run([...command, 'serve', RUN_FILE, '--host', '0.0.0.0', '--no-lan'], {}, (output) => {
    const link = /(https?:\/\/[^\s'"]*invitation=[^\s'"]*)[\s'"]/.exec(output)?.[1];
    if (link !== undefined) invitation.resolve(link);
  });
  const joined = homes.map(async (home, index) => {
    const flags = ['--threads', '1', '--name', `home-${index + 1}`, '--trace', 'trace.json'];
    return home.run([...command, 'join', await invitation.promise, ...flags]);
  });
  const [hostUsage, ...homeUsages] = await Promise.all([served, ...joined]);
  return costOf(homeUsages, [hostUsage!]);
}
