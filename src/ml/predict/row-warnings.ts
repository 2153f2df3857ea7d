/** Finds the values of new table rows for which a prediction is unreliable. */

import type { Preparation } from '../../data/loading/preparation.ts';
import { inputCount, readCategories } from '../../data/tables/encode-rows.ts';
import type { NewRows } from '../../data/tables/index.ts';
import { labelText, MISSING, UNKNOWN } from '../../data/tables/labels.ts';
import { readNumberColumn } from '../../data/tables/number-column.ts';
import { listed } from '../../data/tables/table-parts.ts';
import { counted, quoted } from '../../util/formats/problems.ts';

/** Standard deviations from the training mean beyond which a value is probably in another unit. */
const FAR_DEVIATIONS = 10;
/** The share of the training range by which a value may exceed it. Any new sample has a few values just outside. */
const RANGE_MARGIN = 0.05;
const MAX_WARNINGS_PER_ROW = 8;
/** Below this share of the training mean, a value may be in a larger unit, such as minutes for seconds. */
const SMALL_SHARE = 0.05;
const MAX_FALSE_ALARM_PROBABILITY = 1e-3;

/**
 * Whether a file's values are all too small to come from the training distribution. Such values are near zero, which is
 * seldom many standard deviations from the mean. Cantelli's inequality bounds the probability of one, for any
 * distribution, so a skewed column needs more rows. Zero is the same in every unit.
 */
function areTooSmall(values: Float64Array, mean: number, deviation: number): boolean {
  const nonzero = values.filter((value) => value !== 0 && !Number.isNaN(value));
  if (nonzero.some((value) => Math.abs(value) >= SMALL_SHARE * Math.abs(mean))) return false;
  const probability = deviation ** 2 / (deviation ** 2 + ((1 - SMALL_SHARE) * mean) ** 2);
  return probability ** nonzero.length < MAX_FALSE_ALARM_PROBABILITY;
}

/** Which rows have values that are missing, unknown to the run, or far from its data. */
export function rowWarnings(
  { parts, features, width }: NewRows,
  { layout, piecewise, scaling }: Preparation & { readonly kind: 'table' },
) {
  const found = new Map<number, string[]>();
  const warn = (row: number, warning: string): void => {
    if (!found.has(row)) found.set(row, []);
    found.get(row)!.push(warning);
  };
  const farColumns: string[] = [];
  const outsideColumns: string[] = [];
  const smallColumns: string[] = [];
  // A classifier that levels off still predicts the class at the edge of the range.
  const checked = layout.targets[0]?.kind !== 'category' ? piecewise?.ranges : undefined;
  const ranges = new Map(checked?.map((range) => [range.input, range]));
  let input = 0;
  for (const column of layout.features) {
    const { name } = column;
    if (column.kind === 'category') {
      const { cells, indexes } = readCategories(parts, column);
      for (const [row, index] of indexes.entries()) {
        if (index === MISSING) warn(row, `${name} is missing`);
        if (index === UNKNOWN) warn(row, `${name} ${quoted(labelText(cells[row]))} is unknown`);
      }
    } else if (column.indicates === undefined) {
      const { min = Number.NEGATIVE_INFINITY, max = Number.POSITIVE_INFINITY } = ranges.get(input) ?? {};
      const margin = RANGE_MARGIN * (max - min);
      let [far, outside] = [0, 0];
      const { values } = readNumberColumn(parts, column, layout.format);
      const isSmall = new Uint8Array(values.length);
      let end = 0;
      for (const { file, rowCount } of parts) {
        end += rowCount;
        if (!areTooSmall(values.subarray(end - rowCount, end), scaling.mean[input]!, scaling.deviation[input]!))
          continue;
        isSmall.fill(1, end - rowCount, end);
        smallColumns.push(parts.length > 1 ? `${name} (${file})` : name);
      }
      for (const [row, value] of values.entries()) {
        const z = features[row * width + input]!;
        if (Number.isNaN(value)) warn(row, `${name} is missing`);
        else if (isSmall[row] === 1) warn(row, `${name} is far from the training data`);
        else if (Math.abs(z) > FAR_DEVIATIONS) {
          warn(row, `${name} is far from the training data`);
          far++;
        } else if (z < min - margin || z > max + margin) {
          warn(row, `${name} is outside the training range`);
          outside++;
        }
      }
      if (far > 0) farColumns.push(`${name} (${counted(far, 'row')})`);
      if (outside > 0) outsideColumns.push(`${name} (${counted(outside, 'row')})`);
    }
    input += inputCount(column);
  }
  const notice = `Values in ${listed(farColumns)} are more than ${FAR_DEVIATIONS} standard deviations from the training mean. Check their units.`;
  const smallNotice = `All values in ${listed(smallColumns)} are below ${100 * SMALL_SHARE} % of the training mean. Check their units.`;
  const rangeNotice = `Values in ${listed(outsideColumns)} are outside the training range, where this model's predictions level off. To follow a trend beyond it, train with data.numericEncoding: standard.`;
  return {
    warnings: new Map([...found].map(([row, warnings]) => [row, listed(warnings, MAX_WARNINGS_PER_ROW)])),
    notices: [
      ...(farColumns.length === 0 ? [] : [notice]),
      ...(smallColumns.length === 0 ? [] : [smallNotice]),
      ...(outsideColumns.length === 0 ? [] : [rangeNotice]),
    ],
  };
}
