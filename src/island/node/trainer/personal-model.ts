import path from 'node:path';
import { stringify } from 'yaml';
import { saveWeights } from '../../../ml/models/hugging-face.ts';
import { inOriginalUnits } from '../../../ml/models/mlp.ts';
import type { ModelConfig } from '../../../ml/models/model.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import type { Job } from '../../../protocol/run-file/run-file.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { namedData, withData, withOwnData } from '../../core/data-access.ts';
import type { Assignment } from '../../core/trainer-interface.ts';
import type { Preparation } from '../data/preparation.ts';
import { isWebFile } from '../data/web-files.ts';

/**
 * Saves a site's personalized model in the layout of a finished run, which `eval` and `export` can open. Its run file
 * points to the site's own data and omits `model.personal`, because the model is complete.
 * @returns the folder
 */
export function saveOwnModel(
  { stateFolder, job, data, preparation: text }: Assignment,
  model: ModelConfig,
  parameters: ParameterArrays,
): string {
  const folder = path.join(stateFolder, 'model');
  const preparation = JSON.parse(text) as Preparation;
  const scaling = preparation.kind === 'table' ? preparation.targetScaling : undefined;
  const inUnits = scaling !== undefined && model.architecture === 'mlp';
  saveWeights(folder, { model, parameters: inUnits ? inOriginalUnits(model, parameters, scaling) : parameters });
  writeFileAtomic(path.join(folder, 'preparation.json'), `${JSON.stringify(preparation, null, 2)}\n`);
  const { personal: _, ...whole } = job.model;
  writeFileAtomic(path.join(folder, 'run.yaml'), stringify({ ...withFiles(job, data.access), model: whole }));
  return folder;
}

/** The job with absolute paths to the files that this site trained on. */
function withFiles(job: Job, access: Assignment['data']['access']): Job {
  if (access.kind === 'delivered') return job;
  const [named, from] =
    access.kind === 'own'
      ? [withOwnData(job, access.paths), process.cwd()]
      : [{ ...job, data: access.data }, access.folder];
  return withData(
    named,
    namedData(named).map((file) => (isWebFile(file) ? file : path.resolve(from, file))),
  );
}
