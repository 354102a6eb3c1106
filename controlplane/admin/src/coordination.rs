//! Names, locks, groups of sessions and stores, for administrators. The procedures take the realm, then
//! their subject if they have one, and all else by keyword.

use crate::reply::invalid;
use base::uri::wamp;
use coordination::Call;
use drivers::io::driver::Handle;
use drivers::io::front::Front;
use model::security::order::{Order, Reply};
use procedures::Declaration;

pub async fn perform(handle: &Handle, front: &Front, of: &Declaration, order: Order) -> Result<Reply, Reply> {
    let procedures::Call { realm, args, kwargs, .. } = of.admit(order)?;
    if of.is_wamp_only {
        return Err(invalid(format!("call {} by WAMP or through the API gateway", of.name)));
    }
    let name = realm.clone();
    if handle.view(move |view| view.node.catalog().get(&name).is_none()).await == Some(true) {
        return Err(Reply::failed(wamp::NO_SUCH_REALM, "there is no such realm"));
    }
    let procedure = of.name.to_owned();
    Ok(front.call(Call { realm, session: None, is_operator: true, procedure, args, kwargs }).await)
}
