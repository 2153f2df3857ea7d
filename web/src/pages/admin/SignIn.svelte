<script lang="ts">
  import { MIN_PASSWORD_CHARS } from '../../../../src/api/schemas/people-text.ts';
  import { postJson, remove, send } from '../../data/api.ts';
  import { Resource } from '../../data/resource.svelte.ts';
  import Command from '../../design/Command.svelte';
  import ConfirmButton from '../../design/ConfirmButton.svelte';
  import ErrorAlert from '../../design/ErrorAlert.svelte';
  import QrCode from '../../design/QrCode.svelte';

  /** The operator's own access: the password, other devices, and signing out. */
  const PASSWORD = '/v1/password';
  const stored = new Resource<{ isSet: boolean }>();
  let password = $state('');
  let repeated = $state('');
  let repeatField = $state<HTMLInputElement>();
  let link = $state<string>();
  let done = $state('');
  stored.load(PASSWORD);
  $effect(() => repeatField?.setCustomValidity(password === repeated ? '' : 'The two passwords differ.'));

  async function change(request: Promise<void>, result: string) {
    await request;
    [password, repeated, link, done] = ['', '', undefined, result];
    await stored.load(PASSWORD);
  }

  async function createLink() {
    ({ link } = await postJson<{ link: string }>('/v1/links', { role: 'operator' }));
  }

  async function signOut() {
    await remove('/v1/session');
    location.assign('/admin');
  }
</script>

<h1>Your sign-in</h1>
{#if stored.problem !== undefined}<ErrorAlert problem={stored.problem} />{/if}
{#if stored.data !== undefined}
  {const { isSet } = $derived(stored.data)}
  <ul class="admin-rows">
    <li>
      <div><b>Password</b><p class="small muted">{isSet ? 'You' : 'With a password, you'} can sign in from any browser at {location.origin}/admin.</p></div>
      <div class="admin-buttons">
        <ConfirmButton
          name={isSet ? 'Change password' : 'Set password'}
          icon="key"
          question="Choose a password"
          consequence="It opens everyone's data. Use at least {MIN_PASSWORD_CHARS} characters, such as five random words."
          act={() => change(send(PASSWORD, { password }), 'The password is saved.')}
        >
          <input hidden autocomplete="username" value="operator" />
          <label class="form-field admin-wide">New password <input class="field" type="password" autocomplete="new-password" required minlength={MIN_PASSWORD_CHARS} bind:value={password} /></label>
          <label class="form-field admin-wide">Repeat it <input class="field" type="password" autocomplete="new-password" required bind:this={repeatField} bind:value={repeated} /></label>
        </ConfirmButton>
        {#if isSet}
          <ConfirmButton name="Remove" icon="remove" danger question="Remove the password?" consequence="Other browsers that used it are signed out. Only links sign you in afterwards." act={() => change(remove(PASSWORD), 'The password is removed.')} />
        {/if}
      </div>
    </li>
    <li>
      <div><b>Other devices</b><p class="small muted">Sign in your phone with a link, or sign out a device that you have lost.</p></div>
      <div class="admin-buttons">
        <ConfirmButton name="New link" icon="next" question="Create a sign-in link?" consequence="It signs in one browser as the operator, and is valid for one hour." act={createLink} />
        <ConfirmButton name="Sign out others" icon="close" danger question="Sign out your other browsers?" consequence="Your unused sign-in links stop working too. Tenants stay signed in." act={() => change(remove('/v1/sessions'), 'Your other browsers are signed out.')} />
      </div>
    </li>
    {#if link !== undefined}<li><div><Command text={link} /></div><QrCode {link} width="10rem" /></li>{/if}
    <li>
      <div><b>This browser</b><p class="small muted">It stays signed in until you have not used it for half a year.</p></div>
      <ConfirmButton name="Sign out" icon="close" question="Sign out of this browser?" consequence={isSet ? 'Your password signs you in again.' : 'You have no password. To sign in again, you need a link from another device or from a terminal on the server.'} act={signOut} />
    </li>
  </ul>
  <p role="status">{done}</p>
{/if}
