import { evaluationLine } from '../src/cli/commands/simulate.ts';
import { type CommandContext, print, stopSignal, tell } from '../src/cli/common/context.ts';
import { trainInWorld } from '../src/launch/simulated/train-in-world.ts';
import type { WorldOutcome } from '../src/simulate/world/description.ts';
import type { LearningWorld } from '../src/simulate/world-file.ts';

/** @deprecated Use `simulate` from 'heliotrope'. */
export function learnInWorld(
  world: LearningWorld,
  file: string,
  out: string | undefined,
  context: CommandContext,
): Promise<WorldOutcome> {
  return trainInWorld(world, file, out, {
    notify: tell,
    signal: stopSignal,
    onEvaluation: context.json ? undefined : (point) => print(evaluationLine(point)),
  });
}
