const STATE_LABELS: Readonly<Record<string, string>> = {
  gathering: 'waiting for islands',
  measuring: 'validating',
  concluding: 'saving the model',
  holding: 'waiting',
  away: 'paused',
  gone: 'disconnected',
};

/** A state of a run or an island in plain terms. The API keeps its own names. */
export const stateLabel = (state: string): string => STATE_LABELS[state] ?? state;

/** The state to show for a run. Its initial validation cannot proceed while no island is training. */
export const shownRunState = (state: string, trainingIslands: number): string =>
  state === 'measuring' && trainingIslands === 0 ? 'paused' : state;
