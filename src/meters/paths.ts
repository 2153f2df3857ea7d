import { existsSync } from 'node:fs';
import path from 'node:path';
import { withAbsoluteSecretPath } from './secret-file.ts';

/** One entry of `meters` in site.yaml: a template and its settings. */
export interface MeterEntry {
  readonly template: string;
  readonly [setting: string]: unknown;
}

/** Resolves a meter's template file and its `@FILE` settings against `folder`: a service starts in another directory. */
export function withAbsolutePaths({ template, ...settings }: MeterEntry, folder: string): MeterEntry {
  const file = path.resolve(folder, template);
  return {
    template: /[/\\]|\.(ya?ml|json)$/.test(template) && existsSync(file) ? file : template,
    ...Object.fromEntries(Object.entries(settings).map(([key, value]) => [key, withAbsoluteSecretPath(value, folder)])),
  };
}
