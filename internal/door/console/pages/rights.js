// What the person who signed in has and may do, so that pages offer nothing else.
import { me, get, request } from './api.js'

// member is true for a user who is no administrator.
export const member = () => me.role === 'files'

// self answers {user, admin, home, has_password, guest, volumes, shared}.
export const self = () => get('me')

// rights answers {list, read, write, delete} for a file, or for the things in a folder.
/** @param {string} volume @param {string[]} names @returns {Promise<Api.Rights>} */
export async function rights(volume, names) {
  return (await request('GET', `/v1/rights/${names.join('/')}?` + new URLSearchParams({ volume }))).json()
}
