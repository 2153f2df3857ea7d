/** An adapter of a local base names it by an absolute path, which is private and of no use on another machine. */
import path from 'node:path';
import type { UploadFile } from '../../../data/hub/upload.ts';
import { ADAPTER_CONFIG } from '../../models/adapter-config.ts';
import { readConfigFile } from '../../models/config-file.ts';

/** The folder that `file` names as its base, if it is an adapter's config and the base is local. */
export function localBaseIn(file: UploadFile): string | undefined {
  if (file.name !== ADAPTER_CONFIG || !('file' in file)) return undefined;
  const base = readConfigFile(file.file)?.base_model_name_or_path;
  return typeof base === 'string' && path.isAbsolute(base) ? base : undefined;
}

/** `file`, with only the last part of the path of a local base. */
export function withoutLocalBase(file: UploadFile): UploadFile {
  const base = localBaseIn(file);
  if (base === undefined || !('file' in file)) return file;
  const config = { ...readConfigFile(file.file), base_model_name_or_path: path.basename(base) };
  return { name: file.name, text: `${JSON.stringify(config, null, 2)}\n` };
}
