/**
 * Generates docs/reference/feature-combinations.md from the table in src/exchange/combinations. With `--check`, only verifies
 * that the page is current.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { CONFLICTS, type Conflict, type Outcome } from '../../src/exchange/combinations/conflicts.ts';
import {
  FEATURES,
  type FeatureId,
  IMPLIED,
  ISLAND_TYPES,
  RUN_FEATURES,
} from '../../src/exchange/combinations/features.ts';
import { asSentence, withSetting } from '../../src/exchange/combinations/lookup.ts';
import { STRATEGY_NAMES } from '../../src/exchange/protocol/run-file/outer-names.ts';
import { table } from './markdown.ts';

const PAGE = 'docs/reference/feature-combinations.md';

const IDS = Object.keys(FEATURES) as FeatureId[];
const ISLANDS = Object.keys(ISLAND_TYPES) as FeatureId[];

const nameOf = (id: FeatureId): string => FEATURES[id].name.replace(/^./, (first) => first.toUpperCase());
const withImplied = (id: FeatureId): readonly FeatureId[] => [id, ...(IMPLIED[id] ?? []).flatMap(withImplied)];
const anchorOf = (id: FeatureId): string =>
  FEATURES[id].name
    .toLowerCase()
    .replace(/[^\w -]/g, '')
    .replaceAll(' ', '-');

/** The row that decides a pair, also through the features that they imply. A refusal takes precedence. */
function conflictBetween(a: FeatureId, b: FeatureId): Conflict | undefined {
  const links = ({ feature, others }: Conflict, from: FeatureId, to: FeatureId): boolean =>
    withImplied(from).includes(feature) && others.some((other) => withImplied(to).includes(other));
  const rows = CONFLICTS.filter((conflict) => links(conflict, a, b) || links(conflict, b, a));
  return rows.find(({ outcome }) => outcome === 'refused') ?? rows[0];
}

/** The features that an island type lacks, grouped by outcome, each with a link to its reason. */
function islandLimits(island: FeatureId): string {
  const groups = Object.entries(OUTCOMES).flatMap(([outcome, label]) => {
    const links = IDS.flatMap((id) => {
      const conflict = id === island ? undefined : conflictBetween(id, island);
      return conflict?.outcome === outcome ? `[${FEATURES[id].name}](#${anchorOf(conflict.feature)})` : [];
    });
    return links.length === 0 ? [] : `  - ${label}: ${links.join('; ')}`;
  });
  return [`- **${nameOf(island)}**`, ...groups].join('\n');
}

/** Formats run-file keys and command-line options as code. */
const withCode = (text: string): string =>
  text.replace(
    /`[^`]*`|\b(?:model|data|inner|outer|rl|stop|energy|checkpoints)(?:\.[a-zA-Z]+)+|--[a-z-]+|hf:\/\/datasets/g,
    (match) => (match.startsWith('`') ? match : `\`${match}\``),
  );

/** A reason or remedy in general terms. A row with several features cannot name one setting. */
function generalText(text: string, others: readonly FeatureId[]): string {
  const other = FEATURES[others[0]!];
  if (others.length > 1) return withSetting(text, { name: 'this setting', when: '' }, true);
  const isShort = 'values' in other && other.values !== undefined && !other.values.includes(',');
  return withSetting(text, other, isShort ? other.values! : true);
}

const OUTCOMES: Readonly<Record<Outcome, string>> = { refused: 'Refused', off: 'Off', fallback: 'Fallback' };

function reasons(id: FeatureId): string {
  const rows = CONFLICTS.filter(({ feature }) => feature === id).map(
    ({ others, outcome, exceptWith, reason, remedy }) => [
      others.map((other, index) => (index === 0 ? nameOf(other) : FEATURES[other].name)).join('; '),
      `${OUTCOMES[outcome]}${exceptWith === undefined ? '' : `, except with \`${exceptWith}\``}`,
      withCode(asSentence(generalText(reason, others))),
      withCode(generalText(remedy, others)) || '–',
    ],
  );
  return `### ${nameOf(id)}\n\n${table(['With', 'Outcome', 'Reason', 'Remedy'], rows)}`;
}

function featureRow(id: FeatureId): readonly string[] {
  const feature = FEATURES[id];
  const trigger = 'key' in feature ? `\`${feature.key}\` ${feature.values ?? ''}`.trimEnd() : feature.when;
  return [nameOf(id), trigger, IMPLIED[id]?.map((implied) => FEATURES[implied].name).join('; ') ?? '–'];
}

function strategyRow(strategy: string): readonly string[] {
  const file = JSON.stringify({ data: 'a.txt', islands: 4, outer: { strategy } });
  const job = resolveJob(parseRunFile(file, 'run.yaml'), 'run');
  const on = Object.values(RUN_FEATURES).filter(
    ({ key, valueIn }) => key.startsWith('outer.') && valueIn(job) !== false,
  );
  return [`\`${strategy}\``, on.map(({ name }) => name).join('; ') || '–'];
}

const text = `# Feature combinations

<!-- Generated from src/exchange/combinations by scripts/generate/write-combinations.ts. Do not edit. -->

This page says whether two features work together, and which island types support a feature. Each pair that does
not combine is listed in [Reasons](#reasons), under one of its two features, so search for both names.
**A pair that is not listed works,** unless one of the two [implies](#features) a feature that is listed.

| Outcome | Meaning |
| --- | --- |
| Refused | The run does not start, or the island cannot join. The error gives the reason and a remedy. |
| Off | The run trains without one of the two features, and a notice says so. |
| Fallback | The run trains with a substitute, such as uploads to the host, and a notice says so. |

An \`outer.strategy\` is a set of defaults, so it has the conflicts of the features that it
[turns on](#strategies). [Features](#features) lists the key behind each name.

Federated analytics trains no model, so its run file accepts no training keys.

The default strategy turns on adaptive overlap, the adaptive outer learning rate and 2-bit updates only where they were
measured: for a new language model that trains with Muon in plain synchronous rounds. Other runs get 4-bit updates, and
can set \`outer.adaptiveOverlap\` and \`outer.adaptiveRates\` themselves.

## Island types

${ISLANDS.map(islandLimits).join('\n')}

## Reasons

If the outcome is "off" or "fallback", the feature in the heading is the one that is turned off or replaced.

${IDS.filter((id) => CONFLICTS.some(({ feature }) => feature === id))
  .map(reasons)
  .join('\n\n')}

## Strategies

With secure aggregation, a strategy's upload compression is turned off with a notice. Only an explicit
\`outer.upCodec\` is refused.

${table(['`outer.strategy`', 'Turns on'], STRATEGY_NAMES.filter((name) => name !== 'auto').map(strategyRow))}

## Features

A feature also has the conflicts of the features that it implies.

${table(['Feature', 'Turned on by', 'Implies'], IDS.map(featureRow))}
`;

const file = path.resolve(import.meta.dirname, '../..', PAGE);
if (!process.argv.includes('--check')) writeFileSync(file, text);
else if (existsSync(file) && readFileSync(file, 'utf8') === text) console.log(`${PAGE} is current`);
else {
  console.log(`${PAGE} is stale: npm run generate`);
  process.exitCode = 1;
}
