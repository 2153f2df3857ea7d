import { randomInt } from 'node:crypto';
import type { BuiltinRun } from '../../prepare/prepare-run.ts';
import { checkAnswer } from './check-answer.ts';
import { CheckFiles } from './check-files.ts';
import { HostRecomputer, type HostRecomputerOptions } from './host-recomputer.ts';
import { SampledModel } from './sampled-model.ts';
import { StepVerifier, type StepVerifierOptions } from './step-verifier.ts';

export interface StepChecksOptions
  extends Omit<HostRecomputerOptions, 'prepared'>,
    Pick<StepVerifierOptions, 'restorePoints' | 'chanceOf' | 'findings' | 'keep' | 'random' | 'onUnable'> {
  readonly run: string;
  readonly prepared: BuiltinRun;
  /** The run's folder. */
  readonly folder: string;
  /** @throws HelioError if the run's data have changed, so that honest work would look false */
  readonly requireSameData: () => void;
}

export function startStepChecks(options: StepChecksOptions): StepVerifier {
  const { run, prepared, folder, random, requireSameData } = options;
  const recomputer = new HostRecomputer(options);
  const checked = { run, job: prepared.job, elements: prepared.fragments[0]!.elements, recomputer, random };
  return new StepVerifier({
    ...options,
    model: new SampledModel(prepared, randomInt(1, 2 ** 32)),
    files: new CheckFiles(folder),
    async check(challenge, answer) {
      requireSameData();
      return checkAnswer(checked, challenge, answer);
    },
    rest: () => recomputer.rest(),
    nowS: () => Date.now() / 1000,
  });
}
