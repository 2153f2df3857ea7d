/** The loss curves of the islands and the baseline, above one bar for each island's merges, as a standalone SVG file. */
import { escapeHtml } from '../../src/util/html.ts';
import type { History } from './history.ts';
import { lineChartSvg, MARGIN } from './line-chart.ts';

const [WIDTH, CURVES_HEIGHT, BAR_HEIGHT] = [760, 320, 14];
/** The axis ends at this multiple of the baseline's last loss. The far higher first losses would hide the gap. */
const MAX_LOSS_RATIO = 1.2;
const COLORS = { islands: '#7b3fbf', baseline: '#777' };
const STYLE = 'text{font:12px sans-serif;fill:#333}.title{font-weight:600;font-size:14px}.grid{stroke:#e4e4e4}';

export function pretrainingChart(title: string, islands: History, baseline: History): string {
  const maxTokens = Math.max(...[islands, baseline].map(({ validations }) => validations.at(-1)![0]));
  const curve = (name: string, color: string, { validations }: History) => ({
    ...{ name, color },
    points: validations.map(([tokens, loss]) => [tokens / 1e6, loss] as const),
  });
  const series = [
    curve('Islands that come and go', COLORS.islands, islands),
    { ...curve('One machine with a tuned learning rate', COLORS.baseline, baseline), dashed: true },
  ];
  const yMax = MAX_LOSS_RATIO * baseline.validations.at(-1)![1];
  const axes = { title, xLabel: 'Merged tokens, millions', yLabel: 'Validation loss', yMax };
  const x = (tokens: number): number => MARGIN.left + (tokens / maxTokens) * (WIDTH - MARGIN.right - MARGIN.left);
  const names = [...new Set(islands.merges.flatMap(({ rounds }) => rounds.map(({ island }) => island)))].sort();
  const bars = names.map((name, row) => {
    const y = CURVES_HEIGHT + row * BAR_HEIGHT;
    const spans = islands.merges.flatMap(({ tokens, rounds }, i) =>
      rounds.some(({ island }) => island === name)
        ? [`M${x(islands.merges[i - 1]?.tokens ?? 0).toFixed(1)} ${y + BAR_HEIGHT / 2}H${x(tokens).toFixed(1)}`]
        : [],
    );
    return `<text x="${MARGIN.left - 6}" y="${y + 11}" text-anchor="end">${escapeHtml(name)}</text><path d="${spans.join('')}" stroke="${COLORS.islands}" stroke-width="8"/>`;
  });
  const legend = series.map(
    ({ name, color }, i) =>
      `<text x="${WIDTH - MARGIN.right}" y="${MARGIN.top + 40 + 18 * i}" text-anchor="end" style="fill:${color}">${name}</text>`,
  );
  const height = CURVES_HEIGHT + names.length * BAR_HEIGHT + 8;
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}">
<style>${STYLE}</style><rect width="100%" height="100%" fill="#fff"/>
<svg width="${WIDTH}" height="${CURVES_HEIGHT}">${lineChartSvg(series, { ...axes, width: WIDTH, height: CURVES_HEIGHT })}</svg>
${[...legend, ...bars].join('\n')}
</svg>
`;
}
