import type { Scenario } from './islands.ts';

const nameOf = (number: number): string => `island-${number}`;

export const alone: Scenario = ({ start }) => {
  start(nameOf(1));
  return () => {};
};

export const HAND_OVERS = 3;
/** Each hand-over and the kill bring in a machine that has never seen the run. */
export const TURNS = HAND_OVERS + 2;

/**
 * The host relieves three islands in turn, after a ninth of the run each. The fourth is killed without notice in the
 * middle of its second round, which is the mean loss of a crash. Each successor starts during its predecessor's turn.
 */
export const handOvers: Scenario = ({ job, control, start, stop }) => {
  control.limit(1);
  start(nameOf(1));
  let [turn, started, runStep, hasMerged] = [1, 1, 0, false];
  return (record) => {
    const island = nameOf(turn);
    if (record.kind === 'merge') {
      runStep = record.runStep;
      hasMerged ||= record.contributions.some((update) => update.island === island);
    }
    if (record.kind !== 'progress' || record.island !== island || record.progress.tokens === 0) return;
    if (turn === TURNS) return;
    if (started === turn) start(nameOf(++started));
    const { step } = record.progress;
    if (turn <= HAND_OVERS) {
      // The step in progress is completed too.
      if (step + 1 < (turn * job.stop.steps) / 9) return;
      void control.relieve(island).then(() => stop(island, 'SIGTERM'));
    } else if (hasMerged && step - runStep >= Math.floor(job.outer.innerSteps / 2)) stop(island, 'SIGKILL');
    else return;
    [turn, hasMerged] = [turn + 1, false];
  };
};
