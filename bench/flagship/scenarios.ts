import type { Scenario } from './islands.ts';

const nameOf = (number: number): string => `island-${number}`;

const alone: Scenario = ({ start }) => {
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
const handOvers: Scenario = ({ job, control, start, stop }) => {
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

export const CHANGING_ISLANDS = 3;

/** One island trains the first round alone. Two more wait on standby, and share all later rounds. */
const twoJoin: Scenario = ({ control, start }) => {
  control.limit(1);
  for (let number = 1; number <= CHANGING_ISLANDS; number++) start(nameOf(number));
  return (record) => {
    // The limit applies from the next merge on.
    if (record.kind === 'phase' && record.phase === 'training') control.limit(null);
  };
};

/** Two islands begin. A third starts after a quarter of the run, and the first is killed in a round after two thirds. */
const joinAndKill: Scenario = ({ job, start, stop }) => {
  for (const number of [1, 2]) start(nameOf(number));
  let [share, hasStarted, tokensAtMerge, tokens] = [0, false, 0, 0];
  return (record) => {
    if (record.kind === 'merge') [share, tokensAtMerge] = [record.runStep / job.stop.steps, tokens];
    if (record.kind === 'progress' && record.island === nameOf(1)) tokens = record.progress.tokens;
    if (share >= 1 / 4 && !hasStarted) start(nameOf(CHANGING_ISLANDS));
    hasStarted ||= share >= 1 / 4;
    if (share >= 2 / 3 && tokens > tokensAtMerge) stop(nameOf(1), 'SIGKILL');
  };
};

export const SCENARIOS = { alone, 'hand-overs': handOvers, 'two-join': twoJoin, 'join-and-kill': joinAndKill } as const;
