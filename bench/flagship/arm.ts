/** A child process that trains one run of the benchmark, and sends its outcome to the parent. */

import { train } from './islands.ts';
import { handOvers, together } from './scenarios.ts';

export interface Arm {
  readonly runFile: object;
  readonly data: string;
  /** A number is that of the islands that train together. */
  readonly scenario: 'hand-overs' | number;
  readonly work: string;
}

const { runFile, data, scenario, work } = JSON.parse(process.argv[2]!) as Arm;
const outcome = await train(runFile, data, scenario === 'hand-overs' ? handOvers : together(scenario), work);
process.send!(outcome, () => process.exit());
