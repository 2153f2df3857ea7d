import { asNamed, fetchHubModel, hubNameOf, placeOfModel } from '../../config/hub/model.ts';
import { readRunFile } from '../../config/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { findRun } from './run-folder.ts';

/** What is named, and may have to be fetched from the Hub first. */

/** The folder of a model: of a run, as given, or of one of the Hub. */
export async function findModel(runs: string, named: string): Promise<string> {
  try {
    return findRun(runs, named);
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    const model = asNamed(named, '');
    if (hubNameOf(model) === undefined) throw withHub(error);
    await fetchHubModel(model);
    return placeOfModel(model, '');
  }
}

/** Some models of the Hub are known by half of their name, such as gpt2. */
const withHub = ({ code, what, remedy }: HelioError): HelioError =>
  new HelioError(code, what, `${remedy} A model of the Hugging Face Hub is named OWNER/NAME.`);

/** A run file with its base, from which defaults follow. @throws HelioError as {@link readRunFile} */
export async function readRunFileAndBase(file: string, islands?: number): Promise<ReturnType<typeof readRunFile>> {
  const { base } = readRunFile(file).job.model;
  if (base !== undefined) await fetchHubModel(base);
  return readRunFile(file, islands);
}
