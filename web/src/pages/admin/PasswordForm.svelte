<script lang="ts">
  import { ApiError, type Problem, send } from '../../data/api.ts';
  import ErrorAlert from '../../design/ErrorAlert.svelte';

  /** Stands in for the operator's pages until the operator has signed in. */
  let password = $state('');
  let problem = $state.raw<Problem>();

  async function signIn(event: SubmitEvent) {
    event.preventDefault();
    problem = undefined;
    try {
      await send('/v1/session/password', { password });
      location.reload();
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      problem = error.problem;
    }
  }
</script>

<form onsubmit={signIn}>
  <h1>Operator sign-in</h1>
  <!-- Password managers need a user name. -->
  <input hidden autocomplete="username" value="operator" />
  <label class="form-field">Password <input class="field" type="password" autocomplete="current-password" required bind:value={password} /></label>
  <div><button class="button primary">Sign in</button></div>
  {#if problem !== undefined}<ErrorAlert {problem} />{/if}
  <p class="small muted">Everyone else signs in by opening their invitation link.</p>
</form>

<style>
  form {
    display: grid;
    gap: var(--s4);
    max-width: 24rem;
    margin-inline: auto;
  }
</style>
