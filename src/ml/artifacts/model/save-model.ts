/** Saves a trained model as `Trainer.save_model` does. It is `--output_dir`, and `save_model` in Python. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { storedJobOf } from '../../../coordinator/config/run-file.ts';
import { isExternalRun } from '../../../coordinator/run/checkpoints/trained-model.ts';
import { readSummary } from '../../../coordinator/run-folder/summary-file.ts';
import { placeOfModel } from '../../../data/hub/model.ts';
import { ADAPTER_CONFIG } from '../../models/adapter-config.ts';
import { readConfigFile } from '../../models/config-file.ts';
import { copyExternal, writeModel } from './export-model.ts';

const configIn = (folder: string, name = 'config.json') => readConfigFile(path.join(folder, name)) ?? {};

/** Writes a LoRA run's adapter, unless `merge` is set or it would not load as the trained model. Says which it was. */
export function saveModel(folder: string, out: string, merge: boolean, notify: (notice: string) => void): void {
  if (path.resolve(out) === path.resolve(folder)) return;
  const wantsAdapter = !merge && existsSync(path.join(folder, 'adapter', ADAPTER_CONFIG));
  const reason = wantsAdapter ? whyMerged(folder, out) : undefined;
  const format = wantsAdapter && reason === undefined ? 'peft' : 'transformers';
  if (format === 'transformers' && isExternalRun(folder)) copyExternal(folder, out);
  else writeModel(folder, { format, type: 'f16', out }, path.dirname(folder), notify);
  if (format === 'peft') {
    const base = String(configIn(out, ADAPTER_CONFIG).base_model_name_or_path);
    notify(`${out} has the LoRA adapter for ${base}. The whole weights are in ${folder}.`);
    return;
  }
  notify(`${out} has the whole model${reason === undefined ? '' : `, not the adapter, because ${reason}`}.`);
}

function whyMerged(folder: string, out: string): string | undefined {
  if (readSummary(folder)?.adapterMerge?.into === 'dequantized')
    return 'the adapter suits only the rounded base that it was trained on';
  const { model } = storedJobOf(folder);
  if (model.classifier !== undefined) return 'it is a classifier';
  if (configIn(path.join(folder, 'adapter'), ADAPTER_CONFIG).trainable_token_indices != null) {
    const [base, own] = [configIn(placeOfModel(model.base!, folder)), configIn(folder)];
    if (['vocab_size', 'eos_token_id'].some((name) => String(base[name]) !== String(own[name])))
      return "its tokens differ from the base's";
  }
  return existsSync(path.join(out, 'config.json')) ? 'the folder already held a whole model' : undefined;
}
