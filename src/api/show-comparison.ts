import { comparisonLines } from '../ml/metrics/comparison.ts';
import { HelioError } from '../util/errors.ts';

interface Options {
  readonly data?: readonly string[] | undefined;
  readonly compare?: boolean | undefined;
  readonly quiet?: boolean | undefined;
  readonly evaluate: boolean;
  readonly site?: string | undefined;
  readonly threads: number;
}

/**
 * Ends a federation site's `join` with the shared model's metrics, beside those of a model trained on its data alone.
 * A failure is reported but is not an error: the run is complete.
 */
export async function showComparison(
  folder: string,
  { data, compare, quiet, evaluate, site, threads }: Options,
  notify: (sentence: string) => void,
  signal: AbortSignal,
): Promise<void> {
  if (data === undefined || compare === false || quiet === true) return;
  const { compareWithLocal, isComparable } = await import('../ml/artifacts/model/compare-with-local.ts');
  const command = `heliotrope eval ${folder} --compare --data YOUR_DATA`;
  try {
    if (!isComparable(folder)) return;
    if (!evaluate) return notify('no comparison with a local model: with --no-evaluate, no examples are held out');
    if (site !== undefined)
      return notify(
        `no comparison with a local model, whose training would ignore the rules of --site. Run: ${command}`,
      );
    for (const line of comparisonLines(await compareWithLocal(folder, data, { notify, threads, signal }))) notify(line);
  } catch (error) {
    if (signal.aborted) notify(`the comparison with a local model was stopped. To repeat it: ${command}`);
    else if (error instanceof HelioError) notify(`no comparison with a local model: ${error.what} ${error.remedy}`);
    else throw error;
  }
}
