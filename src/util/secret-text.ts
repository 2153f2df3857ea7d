/** Hides what looks like an API key in a message that quotes a user's input. Messages reach logs and bug reports. */

/** Keys of Heliotrope, Hugging Face, OpenAI, GitHub and AWS, JSON Web Tokens, and UUIDs. */
const KNOWN_FORMS =
  /^(helio_[\w-]{30,}|hf_[A-Za-z0-9]{20,}|(sk-|gh[opsu]_|github_pat_|AKIA|eyJ)[\w-]{16,}|[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12})$/;
const MIN_RANDOM_LENGTH = 13;

/** Random text often changes between digits, lower case and upper case. So do some names, but they consist of words. */
function isRandom(run: string): boolean {
  const changes = run.match(/[a-z](?=[A-Z\d])|[A-Z](?=\d)|\d(?=[A-Za-z])/g)?.length ?? 0;
  const inWords = run.match(/[A-Z]?[a-z]{2,}/g)?.join('').length ?? 0;
  return run.length >= MIN_RANDOM_LENGTH && changes >= Math.max(4, run.length / 5) && inWords < 0.7 * run.length;
}

/** A heuristic: it misses passwords, and hides hashes too. */
export const withoutSecrets = (text: string): string =>
  text.replace(/[\w+=-]{13,}/g, (word) =>
    KNOWN_FORMS.test(word) || word.split(/[_+=-]/).some(isRandom) ? '[hidden]' : word,
  );
