import { responseOf } from './reasoning.ts';

/** Finds the final answer that a worked solution marks. RL and tasks apply it to completions and references alike. */

/** The content of the last `\boxed{}` (MATH), else of the last `<answer>` tag, else what follows `####` (GSM8K). */
export const markedAnswer = (text: string): string | undefined =>
  (boxed(text) ?? tagged(text) ?? afterHashes(text))?.trim();

/** The marked answer of a text without its reasoning, or else all of that text. */
export function finalAnswer(text: string): string {
  const response = responseOf(text) ?? text;
  return markedAnswer(response) ?? response.trim();
}

function boxed(text: string): string | undefined {
  // An empty box repeats the instruction "put your answer in \boxed{}".
  const last = [...text.matchAll(/\\(?:boxed|fbox)(?:\s*\{(?!\s*\})| +([^\s${]+))/g)].at(-1);
  if (last === undefined || last[1] !== undefined) return last?.[1];
  const begin = last.index + last[0].length;
  for (let at = begin, depth = 1; at < text.length; at++) {
    if (text[at] === '\\') at++;
    else if (text[at] === '{') depth++;
    else if (text[at] === '}' && --depth === 0) return withoutTextCommand(text.slice(begin, at));
  }
  // The completion was cut off inside the box.
  return '';
}

const withoutTextCommand = (latex: string): string =>
  /^\s*\\(?:text|math)(?:bf|rm)?\{([^{}]*)\}\s*$/.exec(latex)?.[1] ?? latex;

function tagged(text: string): string | undefined {
  const end = text.lastIndexOf('</answer>');
  const begin = text.lastIndexOf('<answer>', end);
  return end === -1 || begin === -1 ? undefined : text.slice(begin + '<answer>'.length, end);
}

/** `####` also begins a Markdown heading, so before the last line it counts only if a number and at most a unit follow. */
function afterHashes(text: string): string | undefined {
  const { length } = text.trimEnd();
  return [...text.matchAll(/(?<!#)####(?!#)\s*(\S.*)/g)].findLast(
    ({ 0: whole, 1: rest, index }) =>
      !/^\W*(?:step \d|\d+[.):]\W+\p{L})/iu.test(rest!) &&
      (index + whole.length >= length || /^[^\p{L}\d]*\d\P{L}*(?:\p{L}\S*)?$/u.test(rest!.trim())),
  )?.[1];
}
