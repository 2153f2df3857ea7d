import { readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { decodeYaml } from '../formats/yaml-text.ts';
import { HelioError } from '../util/errors.ts';
import type { MeterTemplate } from './template.ts';
import { parseTemplate, TEMPLATE_BYTES } from './template-file.ts';

/** Folder of the built-in templates. The path is valid from both `src` and `dist`. */
const FOLDER = path.resolve(import.meta.dirname, '../../data/meters');
const EXTENSION = '.yaml';

/** Names of the built-in templates. */
export const templateNames = (): readonly string[] =>
  readdirSync(FOLDER)
    .filter((file) => file.endsWith(EXTENSION))
    .map((file) => file.slice(0, -EXTENSION.length))
    .toSorted();

/**
 * @param nameOrFile name of a built-in template, or a path (recognized by a slash, backslash or file extension)
 * @throws HelioError HELIO-6103
 */
export function readTemplate(nameOrFile: string): MeterTemplate {
  const builtIn = templateNames();
  if (builtIn.includes(nameOrFile)) return parse(path.join(FOLDER, `${nameOrFile}${EXTENSION}`), nameOrFile);
  if (/[/\\]|\.(ya?ml|json)$/.test(nameOrFile)) return parse(nameOrFile, nameOrFile);
  throw new HelioError(
    'HELIO-6103',
    `There is no meter template ${nameOrFile}.`,
    `\`heliotrope meters list\` shows all ${builtIn.length} built-in templates. For your own file, include the extension: ./${nameOrFile}.yaml.`,
  );
}

function parse(file: string, shown: string): MeterTemplate {
  let source: string;
  try {
    if (statSync(file).size > TEMPLATE_BYTES)
      throw new HelioError(
        'HELIO-6103',
        `${shown} is larger than ${TEMPLATE_BYTES} bytes.`,
        'Check that it is the right file.',
      );
    source = decodeYaml(readFileSync(file), { name: `The template ${shown}`, code: 'HELIO-6103' });
  } catch (error) {
    if (error instanceof HelioError) throw error;
    const { code } = error as NodeJS.ErrnoException;
    throw new HelioError(
      'HELIO-6103',
      `The template ${shown} cannot be read (${code}).`,
      'Check its path and permissions.',
      {
        cause: error,
      },
    );
  }
  return parseTemplate(source, shown);
}
