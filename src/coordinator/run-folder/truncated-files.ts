import { openSafetensors } from '../../ml/tensor/safetensors-file.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { damagedFile, readStoredText } from '../../util/json-file.ts';

/** Checks a model's file before it is copied, since otherwise only the recipient would notice. @throws HelioError */
export function refuseTruncated(file: string): void {
  if (file.endsWith('.safetensors')) openSafetensors(file).close();
  if (!file.endsWith('.json')) return;
  // Python writes Infinity and NaN into some configs, and reads them back.
  const text = (readStoredText(file) ?? '').trim().replace(/Infinity|NaN/g, '0');
  if (tryParseJson(text) === undefined) throw damagedFile(file, 'it is not JSON');
}
