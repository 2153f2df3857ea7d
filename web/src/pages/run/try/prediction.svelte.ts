import type { Example, Prediction } from '../../../../../src/api/schemas/inference.ts';
import { ApiError, postLines, runPath } from '../../../data/api.ts';

/** The prediction for the newest example. A new request cancels the one before. */
export class Predicted {
  prediction = $state.raw<Prediction>();
  error = $state<string>();
  isBusy = $state(false);
  #request = new AbortController();

  async load(run: string, example: Example): Promise<void> {
    this.reset();
    const { signal } = this.#request;
    this.isBusy = true;
    try {
      for await (const prediction of postLines<Prediction>(runPath(run, 'predict'), example, signal))
        this.prediction = prediction;
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      const { status, detail, remedy = '' } = error.problem;
      if (!signal.aborted) this.error = status === 0 ? 'The host is not responding.' : `${detail} ${remedy}`;
    } finally {
      if (!signal.aborted) this.isBusy = false;
    }
  }

  reset(error?: string): void {
    this.#request.abort();
    this.#request = new AbortController();
    [this.prediction, this.error, this.isBusy] = [undefined, error, false];
  }
}
