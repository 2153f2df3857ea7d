import { type FetchResultOptions, fetchResult } from '../island/node/federation/fetch-result.ts';
import { HelioError } from '../util/errors.ts';

/**
 * Download timeout. The host writes the model after it announces the end of the run, which takes minutes for a large
 * model.
 */
const RESULT_TIMEOUT_S = 900;

/**
 * Downloads the result at the end of `join`. A failed download is reported but is not an error: training is complete.
 *
 * @returns the folder of the result, or null
 */
export async function saveResult(
  options: Omit<FetchResultOptions, 'patienceS'>,
  say: (sentence: string) => void,
): Promise<string | null> {
  const { out, signal } = options;
  try {
    const files = await fetchResult({ ...options, patienceS: RESULT_TIMEOUT_S });
    if (files.includes('answer.json')) say(`the answer is in ${out}`);
    else say(`the trained model is downloaded; to evaluate it: heliotrope eval ${out} --data YOUR_DATA`);
    if (files.includes('preparation.json')) say(`to use it: heliotrope predict ${out} --data NEW_DATA`);
    return out;
  } catch (error) {
    if (!signal.aborted && !(error instanceof HelioError)) throw error;
    const why = signal.aborted ? 'The result was not downloaded.' : (error as HelioError).message;
    say(`${why} To try again: heliotrope site fetch LINK`);
    return null;
  }
}
