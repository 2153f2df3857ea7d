/** A run's samples with the prompt apart from the two answers. The terminal and the app share it. */
export interface SplitSample {
  /** Empty if the run has no prompt, or if its run file has changed since the samples were generated. */
  readonly prompt: string;
  readonly before: string;
  readonly after: string;
}

/** @param samples as a summary stores them: each begins with the prompt */
export function splitSample({ before, after }: Omit<SplitSample, 'prompt'>, prompt = ''): SplitSample {
  const shared = before.startsWith(prompt) && after.startsWith(prompt) ? prompt : '';
  return {
    prompt: shared.trim(),
    before: before.slice(shared.length).trim(),
    after: after.slice(shared.length).trim(),
  };
}
