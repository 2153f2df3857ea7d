import { readSource } from '../../coordinator/config/source-file.ts';
import type { Conditions } from '../../market/agents/tenant/requirements.ts';
import { groupsOf, sdlSchema } from '../../market/core/sdl.ts';
import { HelioError } from '../../util/errors.ts';
import { parseYaml } from '../../util/formats/yaml-document.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { tell } from '../common/context.ts';

type Asked = Conditions & { readonly islands?: number };
const MAX_SDL_BYTES = 262_144;

/** Adds the requirements of `--sdl`; explicit options win. Throws HELIO-7001 with the line and key of an error. */
export function withSdl<T extends Asked>(options: T): T & Asked {
  const { sdl: file, islands } = options;
  if (file === undefined) return options;
  const source = readSource(file, { code: 'HELIO-7001', what: 'SDL', where: '`heliotrope deploy akash` writes one.' });
  if (source.length > MAX_SDL_BYTES)
    throw new HelioError(
      'HELIO-7001',
      `${file} has ${source.length} characters; the limit for an SDL file is ${MAX_SDL_BYTES}.`,
      'Pass a valid Akash SDL file.',
    );
  const [group, another] = groupsOf(
    parseYaml(source, { file, schema: sdlSchema, code: 'HELIO-7001', published: 'https://akash.network/docs' }),
  );
  if (group === undefined || another !== undefined)
    throw new HelioError(
      'HELIO-7001',
      `${file}: deployment has ${group === undefined ? 'no service' : 'several services or placements'}, and a run needs exactly one.`,
      'Keep only the service that describes the islands.',
    );
  if (group.leftOut.length > 0)
    tell(
      `${file}: this market cannot match these conditions, and ignores them: ${sanitized(group.leftOut.join(', '))}`,
    );
  return { ...options, islands: islands ?? group.wants.islands, machines: group.wants };
}
