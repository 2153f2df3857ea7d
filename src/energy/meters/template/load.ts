import { readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../../util/errors.ts';
import { describeFault, firstFault, parseYaml } from '../../../util/formats/yaml-document.ts';
import { decodeYaml } from '../../../util/formats/yaml-text.ts';
import { type MeterTemplate, templateSchema } from './schema.ts';

export const MAX_TEMPLATE_BYTES = 200_000;
const PUBLISHED = 'schema/meter-template.schema.json';

/** Parses YAML or JSON text. Throws HELIO-6103 with file, line and column. */
export function parseTemplate(source: string, file: string): MeterTemplate {
  if (source.length > MAX_TEMPLATE_BYTES)
    throw new HelioError(
      'HELIO-6103',
      `${file} has ${source.length} characters; ${MAX_TEMPLATE_BYTES} at most.`,
      `See ${PUBLISHED} for the template format.`,
    );
  return parseYaml(source, {
    file,
    schema: templateSchema,
    code: 'HELIO-6103',
    published: `${PUBLISHED}; docs/guides/meters.md says how to write one`,
  });
}

/** Validates a template again after substitution, because a setting may not be a valid port or quantity. */
export function checkFilled(filled: unknown, name: string): MeterTemplate {
  const result = templateSchema.safeParse(filled);
  if (result.success) return result.data;
  throw new HelioError(
    'HELIO-6103',
    `${name}, with its settings: ${describeFault(firstFault(result.error))}.`,
    'Correct the setting.',
  );
}

/** Folder of the built-in templates. The path is valid from both `src` and `dist`. */
const FOLDER = path.resolve(import.meta.dirname, '../../../../data/meters');
const EXTENSION = '.yaml';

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
    if (statSync(file).size > MAX_TEMPLATE_BYTES)
      throw new HelioError(
        'HELIO-6103',
        `${shown} is larger than ${MAX_TEMPLATE_BYTES} bytes.`,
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
