/** Evaluates constant arithmetic in LaTeX or plain text: fractions, roots, powers and π. It knows no variables. */

const TOKEN = /(?:\d+(?:\.\d+)?|\.\d+)(?:e[-+]?\d+)?|\\?[a-z]+|\S/gi;
const BRACKETS = new Map(Object.entries({ '(': ')', '{': '}', '[': ']' }));
const SYMBOLS = new Map(
  Object.entries({
    '*': ['\\times', '\\cdot', '×', '·'],
    '/': ['\\div', '÷'],
    frac: ['\\frac', '\\dfrac', '\\tfrac', '\\cfrac'],
    sqrt: ['\\sqrt', '√'],
    pi: ['\\pi', 'π'],
  }).flatMap(([symbol, spellings]) => spellings.map((spelling) => [spelling, symbol] as const)),
);
/** Completions are untrusted, and the parser recurses. */
const MAX_TOKENS = 200;

/** @example evaluate('\\frac{\\sqrt{9}}{4}') // 0.75 @returns undefined unless the text has one finite value */
export function evaluate(text: string): number | undefined {
  const tokens = (text.match(TOKEN) ?? []).map((token) => SYMBOLS.get(token) ?? token);
  if (tokens.length > MAX_TOKENS) return undefined;
  const take = (token: string): boolean => tokens[0] === token && tokens.shift() !== undefined;

  // A syntax error gives NaN, which every operation passes on.
  function sum(): number {
    for (let value = product(); ;)
      if (take('+')) value += product();
      else if (take('-')) value -= product();
      else return value;
  }
  function product(): number {
    for (let value = power(); ;)
      if (take('*') || ['frac', 'sqrt', 'pi', '('].includes(tokens[0]!)) value *= power();
      else if (take('/')) value /= power();
      else return value;
  }
  function power(): number {
    if (take('-')) return -power();
    take('+');
    const base = atom();
    return take('^') && !Number.isNaN(base) ? base ** power() : base;
  }
  function atom(): number {
    const token = tokens.shift() ?? '';
    if (token === 'pi') return Math.PI;
    if (token === 'frac') return argument() / argument();
    if (token === 'sqrt') return root(tokens[0] === '[' ? atom() : 2, atom());
    if (!BRACKETS.has(token)) return /\d/.test(token) ? Number(token) : Number.NaN;
    const value = sum();
    return take(BRACKETS.get(token)!) ? value : Number.NaN;
  }
  /** Without braces, an argument is one digit: \frac12. */
  function argument(): number {
    const [next = ''] = tokens;
    if (/^\d\d+$/.test(next)) tokens.splice(0, 1, next[0]!, next.slice(1));
    return atom();
  }

  const value = sum();
  return tokens.length === 0 && Number.isFinite(value) ? value : undefined;
}

const root = (degree: number, value: number): number =>
  value < 0 && degree % 2 === 1 ? -((-value) ** (1 / degree)) : value ** (1 / degree);
