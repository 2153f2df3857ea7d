/** A child process that trains one run of the benchmark, and sends its outcome to the parent. */

import { train } from './islands.ts';
import { SCENARIOS } from './scenarios.ts';

export interface Arm {
  readonly runFile: object;
  readonly data: string;
  readonly scenario: keyof typeof SCENARIOS;
  readonly work: string;
}

const { runFile, data, scenario, work } = JSON.parse(process.argv[2]!) as Arm;
const outcome = await train(runFile, data, SCENARIOS[scenario], work);
process.send!(outcome, () => process.exit());
