/** Resolves `tokenizer.chatTemplate`: Jinja text, a file, a folder, or a Hub model. */
import { existsSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import type { TemplateSource } from '../../data/chat/adopt-template.ts';
import { chatTemplate, isTemplateText } from '../../data/chat/template.ts';
import { fetchHubTokenizer, hubModelOf, hubNameOf } from '../../data/hub/model.ts';
import { chatTemplatesOf, specialTokensOf } from '../../data/tokenizer/special-tokens.ts';
import { addedTokensOf } from '../../data/tokenizer.ts';
import { filesBeside } from '../../ml/models/tokenizer-files.ts';
import { HelioError } from '../../util/errors.ts';
import { decodeText } from '../../util/formats/text-encoding.ts';

const TEMPLATE_FILE = /\.(?:jinja2?|j2|tmpl|txt|json)$/i;
const MAX_FILE_BYTES = 2 ** 20;

/** The `hf://` name that a template's source means if no such path exists. */
export const hubTemplateOf = (named: string): string | undefined =>
  hubNameOf(named) !== undefined ? named : TEMPLATE_FILE.test(named) ? undefined : hubModelOf(named);

/** Jinja text, an `hf://` name or an absolute path. @param folder base of a relative path */
export function placeOfTemplate(named: string, folder: string): string {
  if (isTemplateText(named) || hubNameOf(named) !== undefined) return named;
  const place = path.resolve(folder, named);
  return existsSync(place) ? place : (hubTemplateOf(named) ?? place);
}

/** @throws HelioError HELIO-1004 if there is no valid template; HELIO-3001 or HELIO-4009 if a download fails */
export async function readTemplateSource(named: string, folder: string): Promise<TemplateSource> {
  const place = placeOfTemplate(named, folder);
  const refuse: Refuse = (why, remedy) =>
    new HelioError('HELIO-1004', `tokenizer.chatTemplate ${isTemplateText(named) ? '' : `(${named}) `}${why}.`, remedy);
  const source = isTemplateText(place)
    ? { template: place, special: {}, added: [] }
    : readPlace(hubNameOf(place) === undefined ? place : await download(place, named), refuse);
  // Python's Jinja reads every line end as LF.
  const template = source.template.replace(/\r\n?/g, '\n');
  try {
    chatTemplate(template, {});
  } catch (error) {
    const { cause } = error as Error;
    throw refuse(
      `is not valid Jinja: ${cause instanceof Error ? cause.message.replace(/\.$/, '') : String(error)}`,
      'Correct the template.',
    );
  }
  return { ...source, template };
}

/** A mistyped path looks like a Hub name, so the error names both readings. */
async function download(hubName: string, named: string): Promise<string> {
  try {
    return await fetchHubTokenizer(hubName);
  } catch (error) {
    if (!(error instanceof HelioError) || hubName === named) throw error;
    const what = `tokenizer.chatTemplate (${named}) is no file or folder, so it was read as a Hub model. ${error.what}`;
    throw new HelioError(error.code, what, error.remedy, { cause: error });
  }
}

type Refuse = (why: string, remedy: string) => HelioError;

function readPlace(place: string, refuse: Refuse): TemplateSource {
  const found = statSync(place, { throwIfNoEntry: false });
  if (found === undefined)
    throw refuse(
      'is not Jinja text, and no such file or folder exists',
      'Give Jinja text, a .jinja file or a folder (relative to the run file), or a Hub model as OWNER/NAME.',
    );
  if (found.isDirectory()) return readFolder(place, refuse);
  if (/\.json$/i.test(place)) throw refuse('is a JSON file', 'Name its folder, or a .jinja file.');
  if (!found.isFile() || found.size > MAX_FILE_BYTES) throw refuse('is not a template file', 'Name a .jinja file.');
  const template = decodeText(readFileSync(place), { name: place, code: 'HELIO-1004' }).text;
  if (!isTemplateText(template))
    throw refuse(
      template.trim() === '' ? 'is empty' : 'does not contain a Jinja template',
      'Write a template that renders `messages` into the file, or name a model that has one.',
    );
  return { template: template.replace(/^\ufeff/, ''), special: {}, added: [] };
}

function readFolder(folder: string, refuse: Refuse): TemplateSource {
  const file = path.join(folder, 'tokenizer.json');
  const beside = filesBeside(file);
  try {
    const named = chatTemplatesOf(beside);
    const template = named.get('default');
    const json = existsSync(file) ? readFileSync(file, 'utf8') : '{"model": {}}';
    if (template !== undefined)
      return { template, named, special: specialTokensOf(beside), added: addedTokensOf(json, beside) };
  } catch (error) {
    throw refuse(`cannot be read: ${(error as Error).message}`, 'Correct the file, or name another model.');
  }
  throw refuse('has no chat template', 'Name an instruction-tuned model, or a .jinja file.');
}
