// One's own account: the password and the second factor.
import { h, section, sh } from './dom.js'
import { post, signIn, me } from './api.js'
import { toast } from './ask.js'
import { form, Wrong } from './form.js'
import { factorSection } from './factor.js'
import { self } from './rights.js'
import { folderLink } from './sharing.js'
import { act, redraw } from './page.js'

// newPassword are the fields that ask for one. typedTwice gives it, or throws.
/** @param {string} label @returns {Field[]} */
export const newPassword = label => [
  {
    name: 'password',
    label,
    type: 'password',
    autocomplete: 'new-password',
    required: true,
    hint: 'At least 8 characters.',
    check: v => [...v].length < 8 && 'A password needs at least 8 characters.',
  },
  { name: 'again', label: 'The same again', type: 'password', autocomplete: 'new-password', required: true },
]
/** @param {Values} v */
export function typedTwice(v) {
  if (v.password !== v.again) throw new Wrong('again', 'The passwords differ.')
  return v.password
}

// setPassword changes a password. That ends the user's sessions, so one's own begins anew, or with a second
// factor at the sign-in page.
/** @param {string} user @param {string} password @param {string} [old] */
export async function setPassword(user, password, old) {
  await post('password', { user, password, old })
  if (user === me.user)
    await signIn({ user, password }).catch(e => {
      if (e.field !== 'code') throw e
    })
  toast('The password is changed.')
}

/** @param {HTMLElement} main */
export default async function open(main) {
  const i = await self()
  main.append(h('h1', 'Account'))
  if (!i.user) {
    main.append(
      section(
        '',
        h(
          'p',
          'You signed in with a token or a link, which has no password and no folder. Under People you can add yourself.',
        ),
      ),
    )
    return
  }
  main.append(
    section(
      i.user,
      h(
        'p',
        i.admin ? 'You are an administrator. ' : '',
        i.home && ['Your private folder is ', folderLink(i.volumes[0], i.home), '. Administrators can read it, too.'],
      ),
    ),
    section(
      'Password',
      i.has_password || i.admin
        ? passwordForm(i.user, i.admin)
        : h('p', 'You have no password here. An administrator can set one.'),
    ),
    i.has_password ? factorSection(i, act) : '',
  )
}

/** @param {string} user @param {boolean} [admin] */
function passwordForm(user, admin) {
  return form({
    id: 'account',
    label: 'Change the password',
    head: h('p', 'Other browsers must then sign in again. Your devices and app passwords keep working.'),
    fields: [
      !admin && {
        name: 'old',
        label: 'Present password',
        type: 'password',
        autocomplete: 'current-password',
        required: true,
      },
      ...newPassword('New password'),
    ].filter(Boolean),
    command: () => 'strake user passwd ' + sh(user),
    go: v => setPassword(user, typedTwice(v), v.old),
    done: redraw,
  })
}
