import { hubNameOf, placeOfModel, resolveModelName } from '../../data/hub/model.ts';
import { HelioError } from '../../util/errors.ts';
import { mayHaveLabels } from '../config/classifier-job.ts';
import { fetchModel } from '../config/model-chain.ts';
import { type LoadedRun, loadRun, type RunFileSource, resolveAgain } from '../config/run-file.ts';
import { findRun, isRunFolder } from './run-folder.ts';

/** Resolves model names, downloading from the Hugging Face Hub if needed. */

/** The folder of a model given as a run name, a path or a Hub name. */
export async function findModel(runs: string, named: string): Promise<string> {
  const model = locate(runs, named);
  if (!isRunFolder(model)) await fetchModel(model, '');
  return hubNameOf(model) === undefined ? model : placeOfModel(model, '');
}

function locate(runs: string, named: string): string {
  try {
    return findRun(runs, named);
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    const model = resolveModelName(named, '');
    if (hubNameOf(model) === undefined) throw withHub(error);
    return model;
  }
}

/** Some Hub models, such as gpt2, are commonly known without their owner. */
const withHub = ({ code, what, remedy }: HelioError): HelioError =>
  new HelioError(code, what, `${remedy} A model of the Hugging Face Hub is named OWNER/NAME.`);

/** Like {@link loadRun}, but first downloads the base model, on which some defaults depend. */
export async function readRunFileAndBase(file: RunFileSource, islands?: number): Promise<LoadedRun> {
  const run = typeof file === 'string' ? loadRun(file, islands) : file;
  const { base } = run.job.model;
  if (base === undefined) return run === file ? loadRun(run, islands) : run;
  await fetchModel(base, run.folder, undefined, mayHaveLabels(run.job));
  return resolveAgain(run, islands);
}
