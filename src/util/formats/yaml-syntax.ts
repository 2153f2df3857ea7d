/** Parses YAML in time that is linear in its length. The `yaml` package alone compares each key with all earlier ones. */
import {
  type Document,
  isAlias,
  isCollection,
  isMap,
  isNode,
  isPair,
  isScalar,
  type LineCounter,
  type Node,
  parseDocument,
  YAMLParseError,
} from 'yaml';

/** The package searches all anchors and aliases to resolve one alias. */
const MAX_REFERENCES = 1_000;

/** Like `parseDocument`, with merge keys. The errors include repeated keys. */
export function parseYamlSyntax(source: string, lineCounter: LineCounter): Document.Parsed {
  // No schema of ours takes the other known tags, and `!!omap` has a quadratic check of its own.
  const options = { lineCounter, prettyErrors: false, merge: true, uniqueKeys: false, resolveKnownTags: false };
  const document = parseDocument(source, { ...options, logLevel: 'error' });
  const error = firstStructureError(document.contents);
  if (error !== undefined && error.pos[0] <= (document.errors[0]?.pos[0] ?? source.length))
    document.errors.unshift(error);
  return document;
}

/** Visits the nodes in the order of the text. It does not recurse, because their depth is not limited yet. */
function firstStructureError(root: unknown): YAMLParseError | undefined {
  const errorAt = ({ range }: Node, code: YAMLParseError['code'], message: string): YAMLParseError =>
    new YAMLParseError([range?.[0] ?? 0, range?.[1] ?? 0], code, message);
  const stack: (readonly [node: unknown, siblingKeys?: Set<unknown>])[] = [[root]];
  let references = 0;
  while (stack.length > 0) {
    const [node, keys] = stack.pop()!;
    if (isPair(node)) {
      const { key, value } = node;
      if (isScalar(key) && keys?.has(key.value)) return errorAt(key, 'DUPLICATE_KEY', 'Map keys must be unique');
      // The package would write such a key as text again at each level of its nesting.
      if (isCollection(key) && key.items.some((item) => isPair(item) && isCollection(item.key)))
        return errorAt(key, 'NON_STRING_KEY', 'A key must be text, not a nested mapping');
      if (isScalar(key)) keys?.add(key.value);
      stack.push([value], [key]);
    }
    if (isNode(node) && (isAlias(node) || node.anchor !== undefined) && ++references > MAX_REFERENCES)
      return errorAt(node, 'BAD_ALIAS', `A file may have at most ${MAX_REFERENCES} anchors and aliases`);
    const ownKeys = isMap(node) ? new Set() : undefined;
    if (isCollection(node)) for (const item of node.items.toReversed()) stack.push(ownKeys ? [item, ownKeys] : [item]);
  }
  return undefined;
}
