<script lang="ts">
  import { errorText, scoreText, shareText } from '../../../../src/ml/metrics/format.ts';
  import type { ModelMetrics } from '../../../../src/ml/metrics/metrics.ts';
  import { confusionMatrix, errorLines, scopeText } from '../../../../src/ml/metrics/text.ts';
  import { metricWarnings } from '../../../../src/ml/metrics/warnings.ts';
  import { integer } from '../../charts/curves.ts';
  import Figures from '../../design/Figures.svelte';
  import Scroll from '../../design/Scroll.svelte';

  /** The final model's metrics and their warnings, or the notice that says why a federation has none. */
  const { metrics, notice }: { metrics: ModelMetrics | undefined; notice: string | undefined } = $props();
  const id = $props.id();

  /** With more classes, the most frequent errors replace the matrix. */
  const MAX_MATRIX_CLASSES = 24;
  const warnings = $derived(metrics === undefined ? [notice ?? ''] : metricWarnings(metrics));
</script>

<section aria-labelledby={id}>
  <h2 {id}>Model quality</h2>
  {#if metrics !== undefined}<p>Measured on {scopeText(metrics)}.</p>{/if}
  {#each warnings as warning, i (i)}
    <p class="warning">
      <b>Warning:</b>
      {#if metrics === undefined}{#each warning.split('`') as part, j (j)}{#if j % 2}<code>{part}</code>{:else}{part}{/if}{/each}{:else}{warning}{/if}
    </p>
  {/each}
  {#if metrics !== undefined && metrics.task !== 'regression'}
    {const { auc, classes } = $derived(metrics)}
    <div class="figures">
      <Figures
        figures={[
          { name: 'AUC', value: scoreText(auc), note: classes.length > 2 ? 'mean over classes; chance is 0.5' : 'chance is 0.5' },
          ...(metrics.task === 'multi-label'
            ? [
                { name: 'Micro F1', value: scoreText(metrics.microF1) },
                { name: 'Macro F1', value: scoreText(metrics.macroF1), note: 'mean over labels' },
              ]
            : [
                { name: 'Accuracy', value: shareText(metrics.accuracy) },
                { name: 'Majority baseline', value: shareText(metrics.baseline.accuracy), note: `always “${metrics.baseline.class}”` },
                { name: 'Balanced accuracy', value: shareText(metrics.balancedAccuracy), note: 'mean recall' },
              ]),
        ]}
      />
    </div>
    <div class="tables">
      <Scroll label="Table of metrics by class">
        <table>
          <caption>Metrics by class</caption>
          <thead>
            <tr>
              <th scope="col">Class</th>
              {#each ['Examples', 'Precision', 'Recall', 'AUC'] as name (name)}<th scope="col" class="number">{name}</th>{/each}
            </tr>
          </thead>
          <tbody>
            {#each classes as each, i (i)}
              <tr>
                <th scope="row">{each.name}</th>
                <td class="number">{integer(each.examples)}</td>
                <td class="number">{shareText(each.precision)}</td>
                <td class="number">{shareText(each.recall)}</td>
                <td class="number">{scoreText(each.auc)}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
      {#if metrics.task === 'classification' && classes.length <= MAX_MATRIX_CLASSES}
        <Scroll label="Confusion matrix">
          <table>
            <caption>Confusion matrix</caption>
            <thead>
              <tr>
                <th scope="col">True ↓ predicted →</th>
                {#each classes as { name }, i (i)}<th scope="col" class="number">{name}</th>{/each}
              </tr>
            </thead>
            <tbody>
              {#each confusionMatrix(metrics) as row, i (i)}
                <tr>
                  <th scope="row">{classes[i]!.name}</th>
                  {#each row as examples, j (j)}<td class={['number', { correct: i === j, muted: examples === 0 }]}>{integer(examples)}</td>{/each}
                </tr>
              {/each}
            </tbody>
          </table>
        </Scroll>
      {:else if metrics.task === 'classification'}
        <div>
          <h3>Most confused classes</h3>
          {#each errorLines(metrics) as line, i (i)}<p>{line}</p>{:else}<p>The model made no errors.</p>{/each}
        </div>
      {/if}
    </div>
  {:else if metrics?.task === 'regression'}
    <Scroll label="Table of errors by target">
      <table>
        <thead>
          <tr>
            <th scope="col">Target</th>
            {#each ['RMSE', 'MAE', 'R²', 'RMSE of the mean'] as name (name)}<th scope="col" class="number">{name}</th>{/each}
          </tr>
        </thead>
        <tbody>
          {#each metrics.targets as { name, unit, rmse, mae, r2, baselineRmse }, i (i)}
            <tr>
              <th scope="row">{name}</th>
              <td class="number">{errorText(rmse, unit)}</td>
              <td class="number">{errorText(mae, unit)}</td>
              <td class="number">{scoreText(r2)}</td>
              <td class="number">{errorText(baselineRmse, unit)}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {/if}
</section>

<style>
  .warning {
    margin-block: var(--s3);
    padding-left: var(--s3);
    border-left: 3px solid var(--problem);
    overflow-wrap: anywhere;
  }
  .figures {
    margin-block: var(--s4) var(--s5);
    overflow-wrap: anywhere;
  }
  .tables {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(26rem, 100%), 1fr));
    align-items: start;
    gap: var(--s5) var(--s6);
  }
  caption {
    font-weight: 600;
    text-align: left;
  }
  td {
    white-space: nowrap;
  }
  .correct {
    background: var(--wash);
    font-weight: 600;
  }
</style>
