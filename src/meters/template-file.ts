import { describeFault, firstFault, parseYaml } from '../formats/yaml-document.ts';
import { HelioError } from '../util/errors.ts';
import { type MeterTemplate, templateSchema } from './template.ts';

/** Maximum size of a template file. */
export const TEMPLATE_BYTES = 200_000;
const PUBLISHED = 'schema/meter-template.schema.json';

/**
 * @param source YAML or JSON text
 * @param file file name for error messages
 * @throws HelioError HELIO-6103 with file, line and column
 */
export function parseTemplate(source: string, file: string): MeterTemplate {
  if (source.length > TEMPLATE_BYTES)
    throw new HelioError(
      'HELIO-6103',
      `${file} has ${source.length} characters; ${TEMPLATE_BYTES} at most.`,
      `See ${PUBLISHED} for the template format.`,
    );
  return parseYaml(source, {
    file,
    schema: templateSchema,
    code: 'HELIO-6103',
    published: `${PUBLISHED}; docs/meters.md says how to write one`,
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
