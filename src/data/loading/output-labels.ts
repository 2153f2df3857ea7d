import type { OutputLabel } from '../../ml/metrics/metrics.ts';
import type { Column } from '../tables/layout.ts';
import { classesOf } from './image-data.ts';
import type { ExamplePreparation } from './run-data.ts';

/** The class or regression target of each model output. `scale` is set if the preparation standardizes the targets. */
export function outputLabelsOf(preparation: ExamplePreparation): readonly OutputLabel[] {
  if (preparation.kind === 'images') return classesOf(preparation).map((name) => ({ name }));
  const { targetScaling } = preparation;
  const { layout } = preparation.kind === 'table' ? preparation : preparation.labels;
  const [first] = layout.targets;
  if (first?.kind === 'category') return first.values.map((name) => ({ name }));
  return layout.targets.map((column, i) => ({
    name: column.name,
    unit: unitOf(column),
    scale: targetScaling?.deviation[i],
  }));
}

function unitOf(column: Column): string | undefined {
  if (column.kind !== 'number') return undefined;
  return column.date === true ? 'days' : column.clock !== undefined ? 's' : (column.unit ?? column.symbol);
}
